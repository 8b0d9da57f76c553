# A cluster of three nodes. docs/operate/kubernetes.md explains what is here, and what to change.
#
# The Helm chart in packaging/helm creates the same cluster, and has more options.
#
# It needs an image of the Dockerfile in this repository, and a Secret:
#   kubectl create secret generic hoard \
#     --from-literal=password="$(openssl rand -hex 32)" --from-literal=peers="$(openssl rand -hex 32)"

# For clients.
apiVersion: v1
kind: Service
metadata:
  name: hoard
  labels: {app.kubernetes.io/name: hoard}
spec:
  selector: {app.kubernetes.io/name: hoard}
  ports:
    # Clients that know Redis Cluster. They connect to the pods, whose addresses they are told.
    - {name: cluster, port: 6379, targetPort: cluster}
    # Any Redis client.
    - {name: any-key, port: 7379, targetPort: any-key}
---
# Gives each pod a name, and all of them one: hoard-0.hoard-pods and hoard-pods.
apiVersion: v1
kind: Service
metadata:
  name: hoard-pods
  labels: {app.kubernetes.io/name: hoard}
spec:
  clusterIP: None
  # Pods are ready once they are a cluster, and find each other by these names before that.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: hoard}
  ports:
    - {name: peers, port: 16379, targetPort: peers}
    - {name: gossip, port: 16379, targetPort: gossip, protocol: UDP}
---
# A drained machine waits until the pods that it had are complete elsewhere.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: hoard
  labels: {app.kubernetes.io/name: hoard}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: hoard}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: hoard
  labels: {app.kubernetes.io/name: hoard}
spec:
  replicas: 3
  serviceName: hoard-pods
  # Not OrderedReady: the first pod would wait for the second one, which would not be started.
  # Kubernetes cannot change this later: delete the StatefulSet, and create it again.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: hoard}
  template:
    metadata:
      labels: {app.kubernetes.io/name: hoard}
    spec:
      # Longer than preStop and HOARD_LEAVE_TIMEOUT together.
      terminationGracePeriodSeconds: 60
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      # Not a second spread constraint: the scheduler would ignore both on machines without a zone.
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: hoard}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          # DoNotSchedule if the machines have zones, and pods must be spread evenly over them.
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: hoard}
      containers:
        - name: hoard
          image: hoard:0.1.7
          args: [node]
          env:
            # Includes IPv6 if the advertised address is of that family.
            - {name: HOARD_LISTEN, value: "0.0.0.0:6379"}
            # Required, because the node listens on all addresses.
            - name: HOARD_ADVERTISE
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: HOARD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            # Kubernetes 1.35 copies this label from the machine. Without it, the zone is unknown.
            - name: HOARD_ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            # A StatefulSet never runs two pods of one name, so a new pod replaces the old one at once.
            # This is wrong after `kubectl delete pod --force`, unless the old pod's machine is off.
            - {name: HOARD_EXCLUSIVE_NAME, value: "yes"}
            # Keeps out the pods of a cloned namespace, which have the same secret, and may get old addresses of these.
            # StatefulSets that form one cluster need the same name.
            - name: HOARD_POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - {name: HOARD_CLUSTER_NAME, value: "$(HOARD_POD_NAMESPACE)/hoard"}
            # The first pods by their names: a cluster is created once all of these are there. And all pods.
            - name: HOARD_JOIN
              value: hoard-0.hoard-pods:16379,hoard-1.hoard-pods:16379,hoard-2.hoard-pods:16379,hoard-pods:16379
            - name: HOARD_REQUIREPASS
              valueFrom: {secretKeyRef: {name: hoard, key: password}}
            - {name: HOARD_SECRET_FILE, value: /etc/hoard/peers}
            - {name: HOARD_DATA_DIR, value: /var/lib/hoard/data}
            - {name: HOARD_FSYNC, value: everysec}
            - {name: HOARD_LEAVE_TIMEOUT, value: 50s}
            - {name: HOARD_REPLICAS, value: "3"}
            - {name: HOARD_MIN_REPLICAS, value: "2"}
            # The container's memory is 1.8 times this, and 256 MiB.
            - {name: HOARD_MAXMEMORY, value: 1024mb}
            # A full node rejects writes. For a cache, use allkeys-lru. In an update, keep the value that your cluster has.
            - {name: HOARD_MAXMEMORY_POLICY, value: noeviction}
            # For users, from the Secret hoard-users:
            #- {name: HOARD_ACL_FILE, value: /etc/hoard-users/users.acl}
            # For TLS, from the Secret hoard-tls (certificate.yaml):
            #- {name: HOARD_TLS, value: required}
            #- {name: HOARD_TLS_CERT, value: /etc/hoard-tls/tls.crt}
            #- {name: HOARD_TLS_KEY, value: /etc/hoard-tls/tls.key}
            # With TLS, for commands such as `kubectl exec hoard-0 -- hoard status`:
            #- {name: HOARD_CACERT, value: /etc/hoard-tls/ca.crt}
            # With TLS, cluster clients need names, because the certificate lacks the addresses of pods:
            #- {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            #- {name: HOARD_ADVERTISE_HOSTNAME, value: "$(HOARD_NAME).hoard-pods.$(NAMESPACE).svc"}
            #- {name: HOARD_PREFERRED_ENDPOINT_TYPE, value: hostname}
          ports:
            - {name: cluster, containerPort: 6379}
            - {name: any-key, containerPort: 7379}
            - {name: http, containerPort: 8379}
            - {name: peers, containerPort: 16379}
            - {name: gossip, containerPort: 16379, protocol: UDP}
          resources:
            requests: {cpu: "1", memory: 2100Mi}
            limits: {memory: 2100Mi}
          # The Service sends new connections to a terminating pod until each machine has learned of its end.
          lifecycle: {preStop: {exec: {command: [sleep, "5"]}}}
          # Passed once, when the cluster is complete again. Until then an update does not go on to the next pod.
          # After a stop of all pods, it passes as soon as this one serves.
          # As the readinessProbe, this path would take all pods out of service when one fails.
          startupProbe:
            httpGet: {path: "/ready?cluster&startup", port: http}
            periodSeconds: 2
            timeoutSeconds: 2
            # A day. A pod that waits for others is not to be killed for that.
            failureThreshold: 43200
          # Whether this pod can serve clients.
          readinessProbe:
            httpGet: {path: /ready, port: http}
            periodSeconds: 2
            timeoutSeconds: 2
          # Whether the process answers.
          livenessProbe:
            httpGet: {path: /health, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/hoard}
            - {name: secret, mountPath: /etc/hoard, readOnly: true}
            # Not with subPath: such files are never updated.
            - {name: tls, mountPath: /etc/hoard-tls, readOnly: true}
            - {name: users, mountPath: /etc/hoard-users, readOnly: true}
      volumes:
        - {name: tls, secret: {secretName: hoard-tls, optional: true}}
        - {name: users, secret: {secretName: hoard-users, optional: true}}
        - name: secret
          secret:
            secretName: hoard
            items: [{key: peers, path: peers}]
  # For a cache in memory only, remove this, HOARD_DATA_DIR and HOARD_FSYNC. Add the volume {name: data, emptyDir: {}}:
  # a restarted container needs the files of its state directory.
  # An existing StatefulSet cannot get this by `kubectl apply`: see docs/operate/kubernetes.md.
  volumeClaimTemplates:
    # Kubernetes would add the first two fields, which Argo CD then reports as a difference.
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        # At least three times HOARD_MAXMEMORY, and 1 GiB.
        resources: {requests: {storage: 5Gi}}
