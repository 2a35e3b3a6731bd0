# An idle pod with the backup volume, in which restore.sh runs its commands. Scale it to one to copy backups in or out.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: backup-shell
  labels: {app.kubernetes.io/name: mnemolog, app.kubernetes.io/component: backup-shell}
spec:
  replicas: 0
  strategy: {type: Recreate}
  selector:
    matchLabels: {app.kubernetes.io/component: backup-shell}
  template:
    metadata:
      labels: {app.kubernetes.io/name: mnemolog, app.kubernetes.io/component: backup-shell}
    spec:
      terminationGracePeriodSeconds: 1  # as PID 1, `sleep` ignores SIGTERM
      containers:
        - name: shell
          args: [sleep, infinity]
          image: mnemolog:0.14.0-light
          envFrom:
            - configMapRef: {name: settings}
          resources:
            requests: {cpu: 100m, memory: 160Mi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: backups, mountPath: /backups}
            - {name: data, mountPath: /data}
            - {name: tmp, mountPath: /tmp}
            - {name: secrets, mountPath: /secrets, readOnly: true}
      serviceAccountName: mnemolog
      automountServiceAccountToken: false
      enableServiceLinks: false  # otherwise a Service named mnemolog would set MNEMOLOG_PORT
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      volumes:
        - name: backups
          persistentVolumeClaim: {claimName: backups}
        - name: data
          emptyDir: {}
        - name: tmp
          emptyDir: {}
        - name: secrets
          secret: {secretName: secrets}
