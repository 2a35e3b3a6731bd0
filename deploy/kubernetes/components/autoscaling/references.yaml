# Kustomize adds a hash to the name of a generated secret, and must add it to KEDA's references too.
nameReference:
  - kind: Secret
    fieldSpecs:
      - {kind: TriggerAuthentication, path: spec/secretTargetRef/name}
