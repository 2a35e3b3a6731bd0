# Copy this folder, and enter your registry, your servers and the number of processes.
#
#   umask 077; openssl rand -hex 32 > token-key; openssl rand -hex 32 > metrics-token     or leave both secrets to your operator
#   deploy/kubernetes/rollout.sh deploy/kubernetes/overlays/yours
#
# This example uses servers with TLS and a login. Leave out what your servers do not need. `mnemolog config check` with
# the same settings lists contradictions.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: mnemolog
resources: [../../base]
images:
  - {name: mnemolog, newName: registry.example.com/mnemolog, newTag: 0.10.0-light}
replicas:
  - {name: gateway, count: 3}
  - {name: sequencer, count: 3}
configMapGenerator:
  - name: settings
    behavior: merge
    literals:
      - MNEMOLOG_KAFKA=kafka-1.example.com:9092,kafka-2.example.com:9092,kafka-3.example.com:9092
      - MNEMOLOG_KAFKA_TLS=true
      - MNEMOLOG_KAFKA_CA=/secrets/ca.pem
      - MNEMOLOG_KAFKA_SASL=SCRAM-SHA-512
      - MNEMOLOG_KAFKA_USER=mnemolog
      - MNEMOLOG_KAFKA_PASSWORD_FILE=/secrets/kafka-password
      - MNEMOLOG_PARTITIONS=64
      - MNEMOLOG_REDIS=rediss://redis.example.com:6379/0
      - MNEMOLOG_REDIS_CA=/secrets/ca.pem
      - MNEMOLOG_REDIS_USER=mnemolog
      - MNEMOLOG_REDIS_PASSWORD_FILE=/secrets/redis-password
      - MNEMOLOG_QDRANT=https://qdrant.example.com:6333
      - MNEMOLOG_QDRANT_REPLICAS=3
      - MNEMOLOG_QDRANT_CA=/secrets/ca.pem
      - MNEMOLOG_QDRANT_KEY_FILE=/secrets/qdrant-key
secretGenerator:
  - name: secrets
    files: [metrics-token, ca.pem, kafka-password, redis-password, qdrant-key]
  - name: signing  # who has this key speaks for every client: only gateways see it
    files: [token-key]
patches:  # for managed services; remove those that yours do not need
  # The options of your service (docs/kafka/setup.md), here Confluent Cloud's. Without them, the job fails and
  # rollout.sh stops. MSK Serverless and Redpanda take no --min-insync.
  - target: {kind: Job, name: topics}
    patch: |
      - op: replace
        path: /spec/template/spec/containers/0/args
        value: [mnemolog, topics, create, --replication, "3", --min-insync, "2",
                --accept, compression.type, --accept, min.cleanable.dirty.ratio]
  # Ports that the base keeps closed. Aiven gives each service a five-digit port of its own.
  - target: {kind: NetworkPolicy, name: servers}
    patch: |
      - op: add
        path: /spec/egress/-
        value:
          ports:
            - {protocol: TCP, port: 6378}  # Memorystore with TLS
            - {protocol: TCP, port: 10000}  # Azure Managed Redis
            - {protocol: TCP, port: 8500, endPort: 8599}  # the nodes of its cluster
            - {protocol: TCP, port: 443}  # tokens for Kafka's login: AWS STS for MSK's IAM, or an OAuth2 endpoint
