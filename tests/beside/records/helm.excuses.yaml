10-922c106d:
- kept-volumes
12-7cb662e2: []
1798997001-7c7f59f8:
- generated-passwords
4-2af90d93: []
failed-hook-e743fc70:
- no-rollback-past-hook
new-data-16640dee:
- no-delete-hooks
- restart-for-data
renamed-claim-254e6790:
- generated-passwords
- kept-volumes
- no-empty-start
