# Exports the log every night, into a new folder that is named after the time in UTC.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: backup
  labels: {app.kubernetes.io/name: mnemolog, app.kubernetes.io/component: backup}
spec:
  schedule: "15 1 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    metadata:
      labels: {app.kubernetes.io/name: mnemolog, app.kubernetes.io/component: backup}
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: 79200  # a job that hangs would prevent all later ones
      template:
        metadata:
          labels: {app.kubernetes.io/name: mnemolog, app.kubernetes.io/component: backup}
        spec:
          restartPolicy: Never
          containers:
            - name: backup
              args:
                - sh
                - -ec
                - |
                  exec mnemolog audit export "/backups/$(date -u +%Y-%m-%dT%H%M%S)"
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
          affinity:  # Jobs that overlap must share a node, because only one node can mount the volume.
            podAffinity:
              requiredDuringSchedulingIgnoredDuringExecution:
                - topologyKey: kubernetes.io/hostname
                  labelSelector:
                    matchLabels: {app.kubernetes.io/component: backup}
