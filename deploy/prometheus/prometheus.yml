# The Prometheus configuration for deploy/compose.yaml. Each role's processes are discovered through DNS.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [mnemolog.rules.yml]

scrape_configs:
  - job_name: mnemolog-gateway
    authorization:
      credentials_file: /secrets/metrics-token
    dns_sd_configs:
      - names: [gateway]
        type: A
        port: 8080
        refresh_interval: 15s

  - job_name: mnemolog-worker
    authorization:
      credentials_file: /secrets/metrics-token
    dns_sd_configs:
      - names: [router, sequencer, projector, vectors, retention, extraction]
        type: A
        port: 8081
        refresh_interval: 15s
