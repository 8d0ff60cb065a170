# Three nodes. Pod kv-N is node N: ordinals begin with 1, as the numbers of nodes do.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: kv
  labels:
    app.kubernetes.io/name: kvorum
spec:
  replicas: 3
  ordinals:
    start: 1
  serviceName: kv-nodes
  # All nodes must be up once, to found the cluster. Updates still go one by one.
  podManagementPolicy: Parallel
  # Each node must be ready, and stay so, before the next one is restarted.
  minReadySeconds: 5
  selector:
    matchLabels:
      app.kubernetes.io/name: kvorum
  template:
    metadata:
      labels:
        app.kubernetes.io/name: kvorum
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # After preStop a node hands over what it leads and answers its last requests, up to five seconds
      # each, and syncs its log.
      terminationGracePeriodSeconds: 45
      securityContext:
        runAsNonRoot: true
        runAsUser: 65534
        runAsGroup: 65534
        fsGroup: 65534
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: kvorum
      containers:
        - name: kvorum
          image: kvorum:0.2.0
          imagePullPolicy: IfNotPresent
          args: [server]
          envFrom:
            - configMapRef:
                name: kv
            # The time until which empty nodes may create a new cluster, from k8s/secrets.sh.
            - configMapRef:
                name: kv-bootstrap
                optional: true
          env:
            - name: KVORUM_NODE_NUM
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: KVORUM_ADVERTISE_HOST
              value: $(POD_NAME).kv-nodes.$(POD_NAMESPACE).svc
            - name: KVORUM_TLS_CERT
              value: /etc/kvorum/certificates/node-$(KVORUM_NODE_NUM).crt
            - name: KVORUM_TLS_KEY
              value: /etc/kvorum/certificates/node-$(KVORUM_NODE_NUM).key
          ports:
            - name: redis
              containerPort: 6379
            - name: grpc
              containerPort: 50051
            - name: http
              containerPort: 8001
            - name: gossip
              containerPort: 8001
              protocol: UDP
            - name: peers
              containerPort: 51051
          # A node answers once it has read its log, which takes minutes if there is much of it.
          startupProbe:
            httpGet:
              path: /livez
              port: http
              scheme: HTTPS
            periodSeconds: 5
            failureThreshold: 360
          livenessProbe:
            httpGet:
              path: /livez
              port: http
              scheme: HTTPS
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
              scheme: HTTPS
            periodSeconds: 2
            timeoutSeconds: 2
          lifecycle:
            # SIGTERM alone makes a node hand over what it leads and finish. It comes when Services had
            # the time to send new clients elsewhere.
            preStop:
              sleep:
                seconds: 5
          resources:
            requests:
              cpu: "1"
              memory: 2Gi
            limits:
              memory: 2Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: data
              mountPath: /data
            - name: certificates
              mountPath: /etc/kvorum/certificates
              readOnly: true
            - name: secrets
              mountPath: /etc/kvorum/secrets
              readOnly: true
      volumes:
        # Whole folders: files that are mounted alone would not change when certificates are renewed.
        - name: certificates
          projected:
            defaultMode: 0440
            sources:
              - secret:
                  name: kv-node-1
                  items:
                    - { key: ca.crt, path: ca.crt }
                    - { key: tls.crt, path: node-1.crt }
                    - { key: tls.key, path: node-1.key }
              - secret:
                  name: kv-node-2
                  items:
                    - { key: tls.crt, path: node-2.crt }
                    - { key: tls.key, path: node-2.key }
              - secret:
                  name: kv-node-3
                  items:
                    - { key: tls.crt, path: node-3.crt }
                    - { key: tls.key, path: node-3.key }
        - name: secrets
          secret:
            secretName: kv-secrets
            defaultMode: 0440
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 20Gi
