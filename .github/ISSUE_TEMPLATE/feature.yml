name: Feature request
description: Vltava lacks something that you need.
body:
  - type: textarea
    id: goal
    attributes:
      label: What are you trying to do?
      description: Describe the task, and how you handle it today.
    validations:
      required: true
  - type: textarea
    id: proposal
    attributes:
      label: What should Vltava do?
      description: If Kafka has the feature, name its API, config or KIP.
