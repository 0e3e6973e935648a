# Adds TLS, authentication and ACLs to vltava.yaml. docs/operating/kubernetes.md shows how to create the Secret.
#
#   kubectl apply -k deploy/kubernetes
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - vltava.yaml
patches:
  - patch: |
      apiVersion: apps/v1
      kind: StatefulSet
      metadata:
        name: vltava
      spec:
        template:
          spec:
            containers:
              - name: vltava
                env:
                  # For the preStop hook, `rollout` and `kubectl exec`.
                  - name: VLTAVA_COMMAND_CONFIG
                    value: /etc/vltava-security/admin.properties
                readinessProbe:
                  httpGet: { scheme: HTTPS }
                livenessProbe:
                  httpGet: { scheme: HTTPS }
                volumeMounts:
                  - { name: security, mountPath: /etc/vltava-security, readOnly: true }
            volumes:
              - name: security
                secret:
                  secretName: vltava-security
                  # 0440: the node reads the files through fsGroup.
                  defaultMode: 288
  # The properties that `vltava security init` generates. As flags, they can name each pod's own certificate.
  - target:
      kind: StatefulSet
      name: vltava
    patch: |
      - op: add
        path: /spec/template/spec/containers/0/args/-
        value: --override=listener.security.protocol.map=KAFKA:SASL_SSL,GRPC:SASL_SSL,CONTROLLER:SSL,HTTP:SSL,SCHEMA_REGISTRY:SASL_SSL
      - op: add
        path: /spec/template/spec/containers/0/args/-
        value: --override=ssl.keystore.location=/etc/vltava-security/node-$(POD).vltava.pem
      - op: add
        path: /spec/template/spec/containers/0/args/-
        value: --override=ssl.truststore.location=/etc/vltava-security/ca.pem
      - op: add
        path: /spec/template/spec/containers/0/args/-
        value: --override=ssl.client.auth=required
      - op: add
        path: /spec/template/spec/containers/0/args/-
        value: --override=authorizer.class.name=StandardAuthorizer
      - op: add
        path: /spec/template/spec/containers/0/args/-
        value: --override=super.users=User:CN=vltava-node;User:CN=admin
