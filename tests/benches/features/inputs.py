"""Draws stack files, charts and folders by the seed of the bench."""

import json
from pathlib import Path
from typing import Any

from .bench import Bench

IMAGE = "localhost/task:1"
# Each task logs its variable WORD. `effects.tasks` finds it by its last program.
SCRIPT = "echo $WORD; exec sleep 9000"
HERE = {"placement": {"constraints": ["node.hostname==h1"]}}


class Stack:
    """Services of one task each. The first one runs on h1, where Docker's `exec` can reach it."""

    def __init__(self, bench: Bench, count: int | None = None, is_project: bool = False) -> None:
        self.bench, self.name, self.mark = bench, bench.word(), ""
        self.services: dict[str, dict[str, Any]] = {bench.word(bench.random.randint(8, 16)): {} for _ in range(count or bench.size)}
        self.names = list(self.services)
        self.first = f"{self.name}_{self.names[0]}"
        for name, service in self.services.items():
            variables = {bench.word().upper(): bench.word(bench.random.randint(4, 60)) for _ in range(bench.random.randint(1, 8))}
            service |= {"image": IMAGE, "command": ["sh", "-c", SCRIPT.replace("$", "$$")], "stop_signal": "SIGKILL"}
            service["environment"] = variables | {"WORD": f"said{name}"}
            if not is_project:
                service["environment"]["NODE"] = "{{.Node.Hostname}}"
                # Docker takes a time of 0 for its default.
                at_once = {"monitor": "1ms", "parallelism": 0}
                service["deploy"] = {"update_config": at_once, "rollback_config": at_once} | (HERE if name == self.names[0] else {})
        self.logged = [f"said{name}" for name in self.names]
        # A default subnet is too small for Docker, which gives each service and each task an address.
        bench.subnets += 1
        self.networks: dict[str, Any] = {"default": {"ipam": {"config": [{"subnet": f"10.{200 + bench.subnets}.0.0/20"}]}}}
        self.change()

    def change(self, count: int | None = None) -> None:
        """Gives the first services a new mark, by default all."""
        self.mark = self.bench.word()
        for name in self.names[:count]:
            self.services[name]["environment"]["MARK"] = self.mark

    def text(self) -> str:
        return json.dumps({"services": self.services, "networks": self.networks}, indent=1)

    def file(self) -> str:
        Path(f"{self.name}.yaml").write_text(self.text())
        return f"{self.name}.yaml"

    def chart(self) -> str:
        """Writes the same services as a chart, with a Deployment and a Service each."""
        Path(self.name, "templates").mkdir(parents=True, exist_ok=True)
        Path(self.name, "Chart.yaml").write_text(f"apiVersion: v2\nname: {self.name}\nversion: 1.0.0\n")
        variables = {name: service["environment"] | {"NODE": ""} for name, service in self.services.items()}
        Path(self.name, "values.yaml").write_text(json.dumps({"image": IMAGE, "script": SCRIPT, "services": variables}))
        Path(self.name, "templates/all.yaml").write_text(TEMPLATE)
        return f"./{self.name}"


TEMPLATE = """{{- range $name, $variables := .Values.services }}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: {{ $name }}}
spec:
  selector: {matchLabels: {app: {{ $name }}}}
  template:
    metadata: {labels: {app: {{ $name }}}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
        - name: main
          image: {{ $.Values.image }}
          command: [sh, -c, {{ quote $.Values.script }}]
          env:
            {{- range $key, $value := $variables }}
            - {name: {{ $key }}, value: {{ quote $value }}}
            {{- end }}
---
apiVersion: v1
kind: Service
metadata: {name: {{ $name }}}
spec: {selector: {app: {{ $name }}}, ports: [{port: 80}]}
{{- end }}
"""


def write_folder(bench: Bench, folder: Path) -> None:
    """Writes 10 files and about 1 MB for each unit of the size. They compress to half, as programs do."""
    for _ in range(bench.size):
        inner = folder / bench.word()
        inner.mkdir(parents=True)
        for _ in range(10):
            (inner / bench.word()).write_text(bench.random.randbytes(bench.random.randint(25_000, 75_000)).hex())
