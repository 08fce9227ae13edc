1011-294ea602:
- lost-nodes
1054-9b1b429a:
- copied-files
- lost-nodes
1101-ff9928c4:
- lost-nodes
- waiting
1204-832b682f:
- lost-nodes
13-f9bfa30e:
- anonymous-volumes
- lost-nodes
- no-empty-start
151-0a5128c2:
- lost-nodes
1798788846-58dd6c86:
- lost-nodes
2-a9cdca71:
- anonymous-volumes
- lost-nodes
2099-9ec3bb83:
- lost-nodes
2352-c3f13309:
- lost-nodes
31-52352baa:
- anonymous-volumes
- lost-nodes
38-8b95377d:
- copied-files
- lost-nodes
40-5fb0c794:
- lost-nodes
