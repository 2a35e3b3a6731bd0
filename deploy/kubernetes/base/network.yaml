# Only the gateway accepts requests, and Prometheus may read metrics. Pods may only connect to the servers listed here.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: nothing
spec:
  podSelector: {}
  policyTypes: [Ingress, Egress]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: gateway
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/component: gateway}
  policyTypes: [Ingress]
  ingress:
    - ports: [{protocol: TCP, port: 8080}]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: figures
spec:
  podSelector:
    matchExpressions:
      - {key: app.kubernetes.io/component, operator: In, values: [router, sequencer, projector, vectors, retention, extraction]}
  policyTypes: [Ingress]
  ingress:
    - from:
        - namespaceSelector:
            matchLabels: {kubernetes.io/metadata.name: monitoring}
      ports: [{protocol: TCP, port: 8081}]
---
# Allows DNS and the backing servers. Restrict the server addresses in an overlay. Port 4318 is for OTLP traces, and
# 6666 is for Kvrocks. Many managed services use 9093 to 9098 for Kafka and 6380 for Redis. See the example overlay for
# other ports.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: servers
spec:
  podSelector: {}
  policyTypes: [Egress]
  egress:
    - to:
        - namespaceSelector:
            matchLabels: {kubernetes.io/metadata.name: kube-system}
      ports: [{protocol: UDP, port: 53}, {protocol: TCP, port: 53}]
    - ports:
        - {protocol: TCP, port: 9092, endPort: 9098}
        - {protocol: TCP, port: 6379, endPort: 6380}
        - {protocol: TCP, port: 6666}
        - {protocol: TCP, port: 6333}
        - {protocol: TCP, port: 4318}
---
# Gateways fetch signing keys and user tokens from the OIDC issuer (MNEMOLOG_OIDC_ISSUER). Restrict this to the issuer's
# address in an overlay.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: issuer
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/component: gateway}
  policyTypes: [Egress]
  egress:
    - ports: [{protocol: TCP, port: 443}]
---
# Extraction workers, vector workers and gateways call model endpoints (MNEMOLOG_EXTRACT_URL, MNEMOLOG_EMBED_URL).
# Restrict this to those addresses in an overlay. If Kafka authentication uses MNEMOLOG_KAFKA_OAUTH_URL, allow that
# address for all pods.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: language-model
spec:
  podSelector:
    matchExpressions: [{key: app.kubernetes.io/component, operator: In, values: [extraction, vectors, gateway]}]
  policyTypes: [Egress]
  egress:
    - ports: [{protocol: TCP, port: 443}]
