#!/bin/sh
# POST / adds its body as a note. Each request gets the title and all notes.
sql() { psql -qAt -v ON_ERROR_STOP=1 "$@"; }
page() {
    if [ "$REQUEST_METHOD" = POST ]; then
        text=$(head -c "${CONTENT_LENGTH:-0}")
        echo "INSERT INTO notes (text) VALUES (:'text')" | sql -v text="$text" || return
    fi
    cat /title && sql -c "SELECT '- ' || text FROM notes ORDER BY id"
}
body=$(page) || { printf 'Status: 503 Service Unavailable\r\n'; body="The database does not answer."; }
printf 'Content-Type: text/plain; charset=utf-8\r\n\r\n%s\n' "$body"
