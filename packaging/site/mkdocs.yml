# Used by packaging/site/build, which collects the pages first. hooks.py derives the navigation from docs/README.md.
site_name: Vltava
site_description: The manual of Vltava, a Kafka-compatible replicated commit log
docs_dir: ../../target/site/pages
site_dir: ../../target/site/html
use_directory_urls: false
hooks: [hooks.py]

theme:
  name: material
  font: false
  logo: assets/icon.svg
  favicon: assets/icon.svg
  features: [content.code.copy, navigation.footer, search.highlight]
  palette:
    - { media: "(prefers-color-scheme: light)", scheme: default, primary: white }
    - { media: "(prefers-color-scheme: dark)", scheme: slate, primary: black }
extra_css: [assets/site.css]

plugins:
  - search

markdown_extensions:
  - tables
  - toc:
      permalink: true
      # The same anchors as on a code host.
      slugify: !!python/object/apply:pymdownx.slugs.slugify { kwds: { case: lower } }
  - pymdownx.escapeall
  - pymdownx.highlight
  - pymdownx.superfences:
      custom_fences:
        - { name: mermaid, class: mermaid, format: !!python/name:pymdownx.superfences.fence_code_format "" }

validation:
  # Design decisions and source files are reached through links.
  nav:
    omitted_files: ignore
  links:
    not_found: warn
    anchors: warn
    absolute_links: warn
    unrecognized_links: warn
