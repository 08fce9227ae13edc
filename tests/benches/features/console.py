"""Loads the pages of the console and sends its forms, as a browser does."""

import html
import http.client
import re
import subprocess
import urllib.parse
import uuid

from .effects import PATIENCE, require


class Console:
    def __init__(self, rswarm: list[str]) -> None:
        self.server = subprocess.Popen([*rswarm, "console", "--no-open", "--port", "0"], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        self.link = urllib.parse.urlsplit(next(line for line in self.server.stdout or [] if line.startswith("Open ")).split()[1])
        self.cookie = ""
        self.request("/enter", {"secret": self.link.fragment, "to": "/"})

    def request(self, path: str, form: dict[str, str] | None = None) -> str:
        headers = {"host": self.link.netloc, "cookie": self.cookie, "sec-fetch-site": "same-origin"}
        if form is not None:
            # With a new value in `rswarm-form`, the console does not take the form for a double click.
            headers |= {"content-type": "application/x-www-form-urlencoded", "rswarm-form": uuid.uuid4().hex}
        connection = http.client.HTTPConnection("127.0.0.1", self.link.port, timeout=PATIENCE)
        connection.request("GET" if form is None else "POST", path, form and urllib.parse.urlencode(form) or None, headers)
        with connection.getresponse() as answer:
            self.cookie = answer.getheader("set-cookie", self.cookie).split(";")[0]
            page = answer.read().decode()
        connection.close()
        require(answer.status < 400, f"a page at {path}, but got {answer.status}: {re.sub('<[^>]*>', ' ', page[-600:])}")
        return page

    def submit(self, path: str, page: str | None = None, /, **typed: str) -> None:
        """Opens the form of an action, and sends it with its hidden fields and its button."""
        fields = re.findall(r'<(?:input type="hidden"|button[^>]*?) name="([^"]*)" value="([^"]*)"', page or self.request(path))
        self.request(path, {name: html.unescape(value) for name, value in fields} | typed)

    def plan(self, name: str, file: str, **typed: str) -> str:
        return self.request("/deploy", {"name": name, "file": file} | typed)

    def deploy(self, name: str, file: str, **typed: str) -> None:
        self.submit("/deploy", self.plan(name, file, **typed), **typed)
