apiVersion: v1
kind: Secret
metadata: {name: db}
data:
  # The first install makes up the password. Helm keeps it by `lookup`, and rswarm by itself.
  password: {{ lookup "v1" "Secret" .Release.Namespace "db" | dig "data" "password" (randAlphaNum 24 | b64enc) | quote }}
---
apiVersion: v1
kind: Service
metadata: {name: db}
spec:
  clusterIP: None
  selector: {app: db}
  ports: [{name: sql, port: 5432}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  serviceName: db
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      containers:
        - name: postgres
          image: {{ quote .Values.db.image }}
          args: [postgres, -c, "max_connections={{ .Values.db.maxConnections }}"]
          env:
            - name: POSTGRES_PASSWORD
              valueFrom: {secretKeyRef: {name: db, key: password}}
          readinessProbe:
            exec: {command: [pg_isready, -h, 127.0.0.1, -U, postgres]}
            periodSeconds: 1
            timeoutSeconds: 5
          volumeMounts:
            - {name: data, mountPath: /var/lib/postgresql/data, subPath: postgres}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ quote .Values.db.storage }}}}
