# `make docs` builds the pages of docs/ into site/. A warning is an error: a broken link, a page outside the navigation.
site_name: crdtkv
site_description: A CRDT-based, geo-replicated key-value store.
docs_dir: docs
exclude_docs: |
  generate/
  hooks/

theme:
  name: material
  font: false              # no request to a font server
  features: [navigation.sections, navigation.top, navigation.footer, content.code.copy, toc.follow]
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      toggle: { icon: material/weather-night, name: Dark }
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      toggle: { icon: material/weather-sunny, name: Light }

nav:
  - index.md
  - Use:
      - getting-started.md
      - modeling.md
      - consistency-levels.md
      - client.md
      - embedded.md
      - testing.md
      - conditional-writes.md
      - frameworks.md
      - recipes.md
      - redis.md
      - coming-from.md
  - Operate:
      - production.md
      - deploying.md
      - kubernetes.md
      - separate-networks.md
      - security.md
      - streams.md
      - buckets.md
      - placement.md
      - monitoring.md
      - resizing.md
      - backup.md
      - point-in-time.md
      - undo.md
      - erasure.md
      - upgrade.md
      - troubleshooting.md
  - Reference:
      - reference/configuration.md
      - reference/cli.md
      - reference/client.md
      - reference/http.md
      - reference/metrics.md
      - reference/limits.md
      - types.md
      - consistency.md
      - wire.md
      - glossary.md
  - Internals:
      - architecture.md
      - internals/data-model.md
      - internals/storage.md
      - internals/write-path.md
      - internals/conditional-writes.md
      - internals/read-path.md
      - internals/gateway.md
      - internals/repair.md
      - internals/recovery.md
      - internals/membership.md
      - internals/time.md
      - internals/geo-replication.md
      - internals/buckets.md
      - internals/models.md
      - simulation.md
      - performance.md
      - soak.md
      - scaling.md

plugins:
  - search

hooks:
  - docs/hooks/repository_links.py

markdown_extensions:
  - attr_list
  - tables
  - toc: { permalink: true }
  - pymdownx.highlight
  - pymdownx.superfences:
      custom_fences:
        - { name: mermaid, class: mermaid, format: !!python/name:pymdownx.superfences.fence_code_format }

validation:
  nav: { omitted_files: warn, not_found: warn, absolute_links: warn }
  links: { not_found: warn, anchors: warn, absolute_links: warn, unrecognized_links: warn }
