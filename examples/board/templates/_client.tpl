{{/* The variables with which psql reaches the database. */}}
{{- define "board.client" -}}
- {name: PGHOST, value: db-0.db}
- {name: PGUSER, value: postgres}
- {name: PGCONNECT_TIMEOUT, value: "2"}
- name: PGPASSWORD
  valueFrom: {secretKeyRef: {name: db, key: password}}
{{- end }}
