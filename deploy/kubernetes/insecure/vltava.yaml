# ../vltava.yaml without TLS, authentication and ACLs: whoever reaches the pods has full access.
#
#   kubectl apply -f deploy/kubernetes/insecure/vltava.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: vltava
  labels:
    app.kubernetes.io/name: vltava
data:
  # `node.id`, `broker.rack` and `advertised.listeners` differ from pod to pod: the StatefulSet has them.
  node.toml: |
    log.dirs = ["/var/lib/vltava/data"]
    controller.quorum.voters = ["1@vltava-1.vltava:7093", "2@vltava-2.vltava:7093", "3@vltava-3.vltava:7093"]
    listeners = ["KAFKA://:9092", "GRPC://:7092", "CONTROLLER://:7093", "HTTP://:8092"]
    default.replication.factor = 3
    min.insync.replicas = 2
    # For `kubectl port-forward vltava-1 8092`.
    console.enable = true
---
# Gives each pod its name. Clients bootstrap from it, too: vltava.NAMESPACE.svc:9092.
apiVersion: v1
kind: Service
metadata:
  name: vltava
  labels:
    app.kubernetes.io/name: vltava
spec:
  clusterIP: None
  # No pod is ready before there is a quorum, and there is none before they find each other.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: vltava
  ports:
    - { name: kafka, port: 9092 }
    - { name: grpc, port: 7092 }
    - { name: controller, port: 7093 }
    - { name: http, port: 8092 }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: vltava
  labels:
    app.kubernetes.io/name: vltava
spec:
  # Both the quorum and `min.insync.replicas` can spare one of three.
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: vltava
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: vltava
  labels:
    app.kubernetes.io/name: vltava
spec:
  serviceName: vltava
  # Never fewer than the three voters. Decommission a broker before scaling it in: nothing here protects its data.
  replicas: 3
  # So that the pod vltava-1 is node 1.
  ordinals:
    start: 1
  # The first pod gets ready only when the others run.
  podManagementPolicy: Parallel
  # With Parallel, a RollingUpdate can stop a pod while another is down, and it ignores the disruption budget.
  # After a change, run deploy/kubernetes/rollout, which asks the cluster before it replaces each pod.
  updateStrategy:
    type: OnDelete
  selector:
    matchLabels:
      app.kubernetes.io/name: vltava
  template:
    metadata:
      labels:
        app.kubernetes.io/name: vltava
    spec:
      # Five minutes for `preStop`, and two to hand over leaderships and close the logs.
      terminationGracePeriodSeconds: 420
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 7092
        runAsGroup: 7092
        fsGroup: 7092
        # Else each start would visit every segment.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          # Replicas on one machine would fail together.
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: vltava
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: vltava
      containers:
        - name: vltava
          # Build deploy/container/Containerfile, and push it to a registry of yours. It has no shell.
          image: registry.example.com/vltava:0.7.0
          env:
            - name: POD
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: NODE_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
            # Kubernetes 1.35 copies this label from the machine to the pod. Without it, the node has no rack.
            - name: ZONE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
          args:
            - server
            - --config=/etc/vltava/node.toml
            - --override=node.id=$(NODE_ID)
            - --override=broker.rack=$(ZONE)
            - --override=advertised.listeners=KAFKA://$(POD).vltava.$(NAMESPACE).svc:9092,GRPC://$(POD).vltava.$(NAMESPACE).svc:7092,CONTROLLER://$(POD).vltava:7093
          ports:
            - { name: kafka, containerPort: 9092 }
            - { name: grpc, containerPort: 7092 }
            - { name: controller, containerPort: 7093 }
            - { name: http, containerPort: 8092 }
          readinessProbe:
            httpGet: { path: /health/ready, port: http }
            periodSeconds: 5
            timeoutSeconds: 3
          # Answers from the start, also during a long recovery and without a quorum, which no restart would mend.
          livenessProbe:
            httpGet: { path: /health/live, port: http }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          lifecycle:
            # A pod is ready before its replicas have caught up. So this one serves on until all are in sync.
            preStop:
              exec:
                command: [/usr/bin/vltava, --server, "127.0.0.1:7092", cluster, health, --wait, --timeout, 5m]
          # The node sizes its buffers by the limit. The page cache counts towards it, so more makes reads faster.
          resources:
            requests: { cpu: "1", memory: 2Gi }
            limits: { memory: 2Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - { name: config, mountPath: /etc/vltava, readOnly: true }
            - { name: data, mountPath: /var/lib/vltava }
            - { name: tmp, mountPath: /tmp }
      volumes:
        # For the temporary files of `vltava query`. It has no sizeLimit, since exceeding one would evict the node.
        - name: tmp
          emptyDir: {}
        - name: config
          configMap:
            name: vltava
  # The claims outlive the pods and the StatefulSet.
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 100Gi
