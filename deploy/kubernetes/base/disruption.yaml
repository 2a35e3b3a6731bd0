# When nodes are drained, only one process per role stops at a time. Retention runs a single process, and tolerates
# downtime.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: gateway
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/component: gateway}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: sequencer
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/component: sequencer}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: projector
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/component: projector}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: vectors
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/component: vectors}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: router
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/component: router}
