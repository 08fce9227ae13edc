6-6a4a6d21:
- lost-nodes
- project-node
8-062642cd:
- lost-nodes
