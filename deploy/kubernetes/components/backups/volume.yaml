# Holds the backups and the erasure list. A backup contains all users' data, so choose an encrypted storage class.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: backups
  labels: {app.kubernetes.io/name: mnemolog}
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 20Gi}
