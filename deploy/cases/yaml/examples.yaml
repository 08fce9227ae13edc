--- # right: texts that look like other types
services:
  a:
    image: x
    environment: {A: "no", B: "22:22", C: "0755", D: "5$ $$x $(y)", E: "1_000", F: "2026-01-01", G: "0X1F", "on": "~", H: "a\n\n"}
--- # right: several documents
---
services: {a: {image: x}}
---
services: {a: {user: me}}
--- # right: merge keys
x-a: &a {image: x, user: a}
x-b: &b {user: b, hostname: b}
services: {a: {<<: [*a, *b], hostname: own}}
--- # right: braces in a default
services: {a: {image: x, environment: {A: '${TAG:-{"a":1}}', B: '${X:-{"a":{"b":1}}}', C: '${X:-${Y:-${TAG:+set}}}'}}}
--- # wrong: keys twice
services:
  a: {image: x, image: y}
  a: {imag: x}
--- # wrong: a tab
services:
	a: {image: x}
--- # wrong: no-break spaces
services:
  a:
    image: x
