# Deletes old backups, because they contain erased data. The newest complete backup is always kept. If even that one has
# expired, the job fails, so that you notice.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: backup-expiry
  labels: {app.kubernetes.io/name: mnemolog, app.kubernetes.io/component: backup}
spec:
  schedule: "30 0 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    metadata:
      labels: {app.kubernetes.io/name: mnemolog, app.kubernetes.io/component: backup}
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: 21600  # a job that hangs would prevent all later ones
      template:
        metadata:
          labels: {app.kubernetes.io/name: mnemolog, app.kubernetes.io/component: backup}
        spec:
          restartPolicy: Never
          containers:
            - name: backup-expiry
              env:
                - {name: KEEP_DAYS, value: "14"}
              args:
                - sh
                - -ec
                - |
                  cd /backups
                  limit=$(date -u -d "${KEEP_DAYS:?} days ago" +%Y%m%d%H%M%S)
                  newest=$(ls -d ????-??-??T??????/manifest.json 2>/dev/null | tail -n 1)
                  status=0
                  for backup in ????-??-??T??????; do
                    [ -d "$backup" ] && [ "$(echo "$backup" | tr -d T-)" -lt "$limit" ] || continue
                    if [ "$backup/manifest.json" = "$newest" ]; then
                      echo "$backup has expired, but there is no newer backup. Check the backup job." >&2
                      status=1
                    else
                      rm -f "$backup/manifest.json"  # first, so that a partly deleted backup does not look complete
                      rm -r "$backup"
                      echo "deleted $backup"
                    fi
                  done
                  exit $status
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
