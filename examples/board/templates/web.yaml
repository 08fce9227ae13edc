apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  type: LoadBalancer
  selector: {app: web}
  ports: [{port: {{ .Values.web.port }}, targetPort: http}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: {{ .Values.web.replicas }}
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      securityContext: {runAsUser: 65534, runAsGroup: 65534}
      # Neither program handles signals.
      terminationGracePeriodSeconds: 1
      containers:
        - name: server
          image: {{ quote .Values.web.image }}
          command: [busybox, httpd, -f, -p, "8000", -h, /pages]
          ports: [{name: http, containerPort: 8000}]
          volumeMounts: [{name: pages, mountPath: /pages, readOnly: true}]
        # Writes the page each second. While the database is away, the last page stays.
        - name: render
          image: {{ quote .Values.db.image }}
          workingDir: /pages
          command:
            - sh
            - -c
            - |
              while true; do
                psql --html -P title="$TITLE" -o next -c 'select text from messages order by id' && mv next index.html
                sleep 1
              done
          env:
            - {name: TITLE, value: {{ quote .Values.title }}}
            {{- include "board.client" . | nindent 12 }}
          volumeMounts: [{name: pages, mountPath: /pages}]
      volumes: [{name: pages, emptyDir: {}}]
