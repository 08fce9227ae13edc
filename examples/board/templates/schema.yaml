apiVersion: batch/v1
kind: Job
metadata:
  name: schema
  annotations: {helm.sh/hook: "post-install,post-upgrade"}
spec:
  template:
    spec:
      restartPolicy: OnFailure
      containers:
        - name: psql
          image: {{ quote .Values.db.image }}
          command:
            - sh
            - -c
            - |
              until pg_isready; do sleep 1; done
              psql -c 'create table if not exists messages (id serial primary key, text text not null)'
          env:
            {{- include "board.client" . | nindent 12 }}
