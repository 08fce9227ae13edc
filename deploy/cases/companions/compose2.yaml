services:
  web:
    companions:
      - name: side
        image: new
        secrets: [{source: empty, variable: OTHER}]
