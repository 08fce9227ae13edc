defaults-9dba088e:
- versions
tools-c3c46a80:
- engine-parts
- fixed-settings
- networks
- own-fields
- versions
