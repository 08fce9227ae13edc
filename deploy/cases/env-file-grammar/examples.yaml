--- # right: several lines, export and colons
services: {a: {image: x, env_file: grammar.env}}
--- # right: a byte order mark and CRLF
services: {a: {image: x, env_file: windows.env}}
--- # wrong: wrong lines
services: {a: {image: x, env_file: wrong.env}}
--- # refused: lines that end with CR
services: {a: {image: x, env_file: mac.env}}
--- # wrong: a missing file and a folder
services: {a: {image: x, env_file: [absent.env, {path: ., required: false}], label_file: absent.labels}}
