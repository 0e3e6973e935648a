name: Bug report
description: Vltava fails, or behaves differently from its manual or from Kafka.
body:
  - type: markdown
    attributes:
      value: Do not report a vulnerability here. `SECURITY.md` explains how to report one privately.
  - type: textarea
    id: problem
    attributes:
      label: What happened, and what did you expect?
      description: Include the steps that reproduce it, and the exact error message.
    validations:
      required: true
  - type: textarea
    id: versions
    attributes:
      label: Versions
      description: Give the output of `vltava --version`, the operating system, the installation method, and the client library with its version.
    validations:
      required: true
  - type: textarea
    id: bundle
    attributes:
      label: Support bundle
      description: >-
        Run `vltava support-bundle --server HOST:PORT` and attach the file. It contains no passwords, keys or records. It does
        contain addresses and the names of topics, groups and users, so review it before you publish it. If a node crashed or
        does not start, also attach its log, for example from `journalctl -u vltava`.
