# The documentation as a site: `make site`. Its pages are gathered from the repository by tools/site.py.
site_name: mnemolog
site_description: An event-sourced memory service for AI agents
docs_dir: build/pages
site_dir: build/site
use_directory_urls: false # works from a folder; only the search needs a server
strict: true
validation:
  links: {anchors: warn, absolute_links: warn, not_found: warn, unrecognized_links: warn}
  nav: {omitted_files: warn, not_found: warn, absolute_links: warn}
theme:
  name: material
  font: false # nothing is fetched from elsewhere
  features: [content.code.copy, navigation.footer, toc.follow]
  palette:
    - {media: "(prefers-color-scheme: light)", scheme: default}
    - {media: "(prefers-color-scheme: dark)", scheme: slate}
extra_css: [site.css]
plugins: [search]
markdown_extensions:
  - attr_list
  - tables
  - sane_lists
  - toc: {permalink: true}
  - pymdownx.highlight
  - pymdownx.superfences
nav:
  - Overview: index.md
  - Getting started:
      - A chat that remembers: tutorial.md
      - Concepts: concepts.md
      - Python client: client.md
      - Examples: examples.md
  - Building a product:
      - A web application: web-application.md
      - Testing your program: testing.md
      - curl and TypeScript: http.md
      - Recall: recall.md
      - Corrections: corrections.md
      - Learning: learning.md
      - Embedding models: models.md
  - Agents:
      - Frameworks: integrations.md
      - Guardrails, filters and caches: guardrails.md
      - MCP: mcp.md
      - Claude Code and Codex: coding-agents.md
      - Setting up the hooks: hooks-setup.md
  - Bringing your data:
      - Coming from mem0 or chromadb: coming-from.md
      - Importing: importing.md
  - Privacy and audit:
      - A privacy request: privacy-requests.md
      - Erasing data: erasure.md
      - Erasing a statement: forgetting.md
      - Retention: retention.md
      - Audit: audit.md
      - Record of processing: processing.md
  - Running a folder:
      - Data folders: folders.md
      - The console: console.md
      - Capacity: capacity.md
      - Backup: backup.md
      - Upgrading: upgrading.md
      - Repair: repair.md
  - Running a server:
      - From a folder to a server: server.md
      - Deploying: deploying.md
      - Monitoring: monitoring.md
      - Identity providers: identity.md
      - Security: security.md
  - Kafka for programs:
      - Publishing: publishing.md
      - Keeping your own copy: consuming.md
      - The format of commands: protocol.md
      - Schemas: schemas.md
  - Kafka for operators:
      - Moving to Kafka: kafka.md
      - Operations: operations.md
      - Growing: growing.md
      - Upgrading: kafka-upgrading.md
      - Security: kafka-security.md
      - Erasure: kafka-erasure.md
      - Backup and audit: kafka-backup.md
  - SAP and DataRobot:
      - Their SDKs: sdks.md
      - The life of sessions: sessions.md
  - Reference:
      - Python: python.md
      - Commands: cli.md
      - Settings: configuration.md
      - Routes: routes.md
      - Metrics: metrics.md
      - Alerts: alerts.md
      - Limits: limits.md
      - Speed: speed.md
      - The format of proofs: audit-format.md
      - Glossary: glossary.md
      - Changes: changelog.md
  - How it works:
      - Design: flow.md
      - Guarantees: guarantees.md
      - How recall chooses: ranking.md
      - Decisions: adr/index.md
      - Benchmarks: benchmarks.md
      - Contributing: contributing.md
not_in_nav: |
  adr/0*.md
