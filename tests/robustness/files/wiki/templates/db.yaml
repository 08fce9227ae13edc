apiVersion: v1
kind: Secret
metadata: {name: db}
data:
  password: {{ lookup "v1" "Secret" .Release.Namespace "db" | dig "data" "password" (randAlphaNum 24 | b64enc) | quote }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: pages}
spec:
  accessModes: [ReadWriteOnce]
---
apiVersion: v1
kind: Service
metadata: {name: db}
spec:
  type: LoadBalancer
  selector: {app: db}
  ports: [{port: 8012, targetPort: 8080}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: db}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      containers:
        - name: db
          image: 127.0.0.1:5000/app:1
          args: [serve, wiki_db, /data]
          env:
            - {name: VERSION, value: {{ quote .Values.version }}}
            - {name: TITLE, value: {{ .Values.title | default "lost" | quote }}}
            - name: PASSWORD
              valueFrom: {secretKeyRef: {name: db, key: password}}
          volumeMounts: [{name: pages, mountPath: /data}]
      volumes: [{name: pages, persistentVolumeClaim: {claimName: pages}}]
