# There is no benefit in having more replicas than partitions. The example overlay fills in the credentials for Kafka,
# and adds MNEMOLOG_TOPIC_PREFIX to each topic and consumer group.
apiVersion: keda.sh/v1alpha1
kind: TriggerAuthentication
metadata:
  name: mnemolog-kafka
spec: {}
---
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: projector
spec:
  scaleTargetRef: {kind: Deployment, name: projector}
  minReplicaCount: 2
  maxReplicaCount: 16
  triggers:
    - type: kafka
      authenticationRef: {name: mnemolog-kafka}
      metadata:
        bootstrapServersFromEnv: MNEMOLOG_KAFKA
        consumerGroup: mnemolog.projector.v14
        topic: memory.facts
        lagThreshold: "2000"
    - type: kafka # Routers wait for this role, so its backlog can also build up in the inbox.
      authenticationRef: {name: mnemolog-kafka}
      metadata:
        bootstrapServersFromEnv: MNEMOLOG_KAFKA
        consumerGroup: mnemolog.router
        topic: memory.inbox
        lagThreshold: "2000"
---
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: sequencer
spec:
  scaleTargetRef: {kind: StatefulSet, name: sequencer}
  minReplicaCount: 2
  maxReplicaCount: 16
  triggers:
    - type: kafka
      authenticationRef: {name: mnemolog-kafka}
      metadata:
        bootstrapServersFromEnv: MNEMOLOG_KAFKA
        consumerGroup: mnemolog.sequencer
        topic: memory.commands
        lagThreshold: "1000"
    - type: kafka # Routers wait for this role, so its backlog can also build up in the inbox.
      authenticationRef: {name: mnemolog-kafka}
      metadata:
        bootstrapServersFromEnv: MNEMOLOG_KAFKA
        consumerGroup: mnemolog.router
        topic: memory.inbox
        lagThreshold: "2000"
---
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: router
spec:
  scaleTargetRef: {kind: Deployment, name: router}
  minReplicaCount: 2
  maxReplicaCount: 16
  triggers:
    - type: kafka
      authenticationRef: {name: mnemolog-kafka}
      metadata:
        bootstrapServersFromEnv: MNEMOLOG_KAFKA
        consumerGroup: mnemolog.router
        topic: memory.inbox
        lagThreshold: "2000"
