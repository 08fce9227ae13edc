apiVersion: v2
name: board
description: A page with messages from PostgreSQL
version: 1.0.0
