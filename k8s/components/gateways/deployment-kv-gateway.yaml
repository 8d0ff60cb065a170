# How many there are says the HorizontalPodAutoscaler.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: kv-gateway
  namespace: kv
  labels:
    app.kubernetes.io/name: kvorum-gateway
spec:
  strategy:
    rollingUpdate: { maxUnavailable: 0, maxSurge: 1 }
  selector:
    matchLabels:
      app.kubernetes.io/name: kvorum-gateway
  template:
    metadata:
      labels:
        app.kubernetes.io/name: kvorum-gateway
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 65534
        runAsGroup: 65534
        fsGroup: 65534
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: kvorum-gateway
      containers:
        - name: kvorum
          image: kvorum:0.2.0
          imagePullPolicy: IfNotPresent
          args: [server, --weight, "0"]
          # The same settings as the nodes, their list of peers among them.
          envFrom:
            - configMapRef:
                name: kv
          env:
            - name: KVORUM_ADVERTISE_HOST
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            - name: KVORUM_TLS_CERT
              value: /etc/kvorum/certificates/tls.crt
            - name: KVORUM_TLS_KEY
              value: /etc/kvorum/certificates/tls.key
          ports:
            - name: redis
              containerPort: 6379
            - name: grpc
              containerPort: 50051
            - name: http
              containerPort: 8001
          livenessProbe:
            httpGet:
              path: /livez
              port: http
              scheme: HTTPS
            periodSeconds: 10
            timeoutSeconds: 6
            failureThreshold: 6
          # It is not ready while it reaches no node.
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
              scheme: HTTPS
            periodSeconds: 2
            timeoutSeconds: 2
          lifecycle:
            # So long Services take to send new clients elsewhere.
            preStop:
              sleep:
                seconds: 5
          resources:
            requests:
              cpu: 500m
              memory: 512Mi
            limits:
              memory: 512Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: certificates
              mountPath: /etc/kvorum/certificates
              readOnly: true
            - name: secrets
              mountPath: /etc/kvorum/secrets
              readOnly: true
      volumes:
        - name: certificates
          secret:
            secretName: kv-gateway
            defaultMode: 0440
        - name: secrets
          secret:
            secretName: kv-secrets
            defaultMode: 0440
