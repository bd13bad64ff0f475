"""The drill of the Helm chart on a live Kubernetes: `.ci/run kubernetes`."""
