services:
  no-context:
    build: gone
  no-dockerfile:
    build: .
  file-as-context:
    build: compose.yaml
  two-dockerfiles:
    build: {dockerfile: Dockerfile, dockerfile_inline: FROM scratch}
  needs:
    image: shop/needs:1
    pull_policy: build
    build:
      dockerfile_inline: FROM scratch
      privileged: true
      secrets: [undefined, outside, lost]
      additional_contexts: {a: "service:nobody", b: "https://git.example/b.git", c: gone}
  policy:
    image: shop/policy:1
    pull_policy: sometimes
secrets:
  outside: {external: true}
  lost: {file: lost.txt}
