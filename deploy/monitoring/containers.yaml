# Scrapes the containers of ../compose.yaml, with the token that its service `certificates` has made.
global:
  scrape_interval: 10s
  evaluation_interval: 10s
rule_files: [alerts.yaml]
scrape_configs:
  - job_name: crdtkv
    authorization: { credentials_file: /etc/crdtkv-certificates/http.token }
    # With security.https:
    # scheme: https
    # tls_config: { ca_file: /etc/crdtkv-certificates/ca.crt }
    static_configs:
      - { labels: { dc: eu }, targets: ["eu-1:7480", "eu-2:7480", "eu-3:7480"] }
      - { labels: { dc: us }, targets: ["us-1:7480", "us-2:7480", "us-3:7480"] }
      - { labels: { dc: ap }, targets: ["ap-1:7480", "ap-2:7480", "ap-3:7480"] }
