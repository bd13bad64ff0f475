# Scrapes the cluster of `crdtkv up`:  prometheus --config.file deploy/monitoring/prometheus.yaml
# For another one, name its nodes and their HTTP ports. `dc` is the data center; alerts and dashboard use it.
global:
  scrape_interval: 10s
  evaluation_interval: 10s
rule_files: [alerts.yaml]
scrape_configs:
  - job_name: crdtkv
    # With certificates, nodes on other machines want the token that is beside them:
    # authorization: { credentials_file: certs/http.token }
    # With security.https:
    # scheme: https
    # tls_config: { ca_file: certs/ca.crt }
    static_configs:
      - { labels: { dc: eu }, targets: ["127.0.0.1:7421", "127.0.0.1:7422", "127.0.0.1:7423"] }
      - { labels: { dc: us }, targets: ["127.0.0.1:7521", "127.0.0.1:7522", "127.0.0.1:7523"] }
