# Three `raft` nodes with a Redis port at maps-redis:6380. The steps are in operations.md.
# `bully`, `dlock` and `quorum` need the same `podManagementPolicy`, probes and headless Service.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: maps
spec:
  serviceName: maps
  replicas: 3
  # A pod's ordinal is its node id.
  ordinals: {start: 1}
  # The first pod cannot become ready alone.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: maps}
  template:
    metadata:
      labels: {app: maps}
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels: {app: maps}
      containers:
        - name: raft
          image: registry.example/raft:1
          command: [raft, run]
          args:
            - --id=$(ID)
            - --listen=0.0.0.0:7001
            - --redis=0.0.0.0:6380
            - --metrics-addr=0.0.0.0:9100
            - --data=/data
            - --election-timeout=1s
            # Any pod that reaches the ports has full access. Add a NetworkPolicy, or use TLS instead.
            - --insecurely
            # Uncomment these options once the cluster runs. A pod with an empty volume then joins by itself.
            # - --join=maps-1.maps:7001,maps-2.maps:7001,maps-3.maps:7001
            # - --advertise=maps-$(ID).maps:7001
          env:
            - name: ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
            - name: COORD_CLUSTER
              value: maps
            - name: COORD_NODES
              value: 1=maps-1.maps:7001,2=maps-2.maps:7001,3=maps-3.maps:7001
          readinessProbe:
            httpGet: {path: /ready, port: 9100}
            periodSeconds: 2
            timeoutSeconds: 5
          startupProbe: # the port opens only after the node has joined
            httpGet: {path: /live, port: 9100}
            periodSeconds: 2
            failureThreshold: 60
            timeoutSeconds: 5
          livenessProbe:
            httpGet: {path: /live, port: 9100}
            timeoutSeconds: 5
          volumeMounts:
            - {name: data, mountPath: /data}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 1Gi}
---
# The nodes must resolve each other before they can become ready.
apiVersion: v1
kind: Service
metadata:
  name: maps
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: maps}
  ports:
    - {name: nodes, port: 7001}
    - {name: metrics, port: 9100}
---
# Redis clients reach only the nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: maps-redis
spec:
  selector: {app: maps}
  ports:
    - {name: redis, port: 6380}
---
# Draining machines must leave a majority.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: maps
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: maps}
