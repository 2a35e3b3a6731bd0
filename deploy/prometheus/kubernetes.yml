# The scrape job for deploy/kubernetes. Prometheus needs permission to list the pods and read the token.
# Annotation-based jobs do not send the token, so they are rejected.
scrape_configs:
  - job_name: mnemolog
    authorization:
      credentials_file: /secrets/metrics-token
    kubernetes_sd_configs:
      - role: pod
        namespaces: {names: [mnemolog]}
    relabel_configs:
      - {source_labels: [__meta_kubernetes_pod_container_port_name], regex: http, action: keep}
      - {source_labels: [__meta_kubernetes_pod_phase], regex: Succeeded|Failed, action: drop}
      - {source_labels: [__meta_kubernetes_pod_name], target_label: instance}
