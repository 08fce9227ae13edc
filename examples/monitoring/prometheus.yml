# Prometheus scrapes the daemon of each host. docs/operate/monitoring.md shows the options of the daemons.
global:
  scrape_interval: 15s
  evaluation_interval: 15s
rule_files: [alerts.yml]
scrape_configs:
  - job_name: rswarm
    scheme: https
    tls_config:
      ca_file: server-ca.pem    # the authority that signed the cert.pem of the hosts
    static_configs:
      - targets: ["192.0.2.1:9323", "192.0.2.2:9323"]    # all managers and workers
