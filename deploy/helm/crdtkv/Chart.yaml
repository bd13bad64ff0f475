apiVersion: v2
name: crdtkv
description: One data center of crdtkv, with its NATS server and autoscaler
type: application
version: 0.6.0
appVersion: 0.6.0
