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
  features: [content.code.copy, navigation.footer, navigation.sections, toc.follow]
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
  - Read in an evening:
      - Developers:
          - A chat that remembers: tutorial.md
          - Concepts: concepts.md
          - Python client: client.md
          - Recall: recall.md
          - Corrections: corrections.md
          - A web application: web-application.md
          - Testing your program: testing.md
      - Users of coding agents:
          - Claude Code and Codex: coding-agents.md
          - Setting up the hooks: hooks-setup.md
          - MCP: mcp.md
      - Platform teams:
          - Data folders: folders.md
          - From a folder to a server: server.md
          - Hosting a server: hosting.md
          - Backup: backup.md
          - Monitoring: monitoring.md
          - Security: security.md
      - Platform teams with Kafka:
          - Moving to Kafka: kafka.md
          - Deploying: deploying.md
          - Publishing: publishing.md
          - Operations: operations.md
          - Backup and audit: kafka-backup.md
          - Security: kafka-security.md
          - Erasure: kafka-erasure.md
      - Auditors and privacy officers:
          - A privacy request: privacy-requests.md
          - Erasing data: erasure.md
          - Retention: retention.md
          - Audit: audit.md
          - Record of processing: processing.md
  - When you need it:
      - Building a product:
          - Frameworks: integrations.md
          - curl and TypeScript: http.md
          - Any chat program: chat.md
          - Learning: learning.md
          - Embedding models: models.md
          - The console: console.md
          - Erasing a statement: forgetting.md
          - Examples: examples.md
      - Bringing your data:
          - Coming from mem0 or chromadb: coming-from.md
          - Importing: importing.md
      - Keeping it running:
          - Upgrading: upgrading.md
          - Repair: repair.md
          - Capacity: capacity.md
          - Identity providers: identity.md
      - On Kafka:
          - Keeping your own copy: consuming.md
          - Growing: growing.md
          - Views on disk: kvrocks.md
          - Upgrading: kafka-upgrading.md
      - SAP and DataRobot:
          - Their SDKs: sdks.md
          - The life of sessions: sessions.md
  - Reference:
      - Python: python.md
      - Commands: cli.md
      - Settings: configuration.md
      - Routes: routes.md
      - Limits: limits.md
      - Speed: speed.md
      - Metrics: metrics.md
      - Alerts: alerts.md
      - Exact rules:
          - A turn in detail: turns.md
          - How recall chooses: ranking.md
          - How echoes are found: echoes.md
          - Hooks in detail: hooks.md
          - Turns, guardrails and caches: guardrails.md
          - Guarantees: guarantees.md
      - Formats:
          - Proofs: audit-format.md
          - Commands on Kafka: protocol.md
          - Schemas: schemas.md
      - Glossary: glossary.md
      - Changes: changelog.md
  - Working on mnemolog:
      - Design: flow.md
      - Decisions: adr/index.md
      - Benchmarks: benchmarks.md
      - Contributing: contributing.md
not_in_nav: |
  adr/0*.md
