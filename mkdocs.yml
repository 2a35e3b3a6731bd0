# The documentation as a site: `make site`. Its pages are gathered from the repository by tools/site.py.
site_name: mnemolog
site_description: An event-sourced memory service for AI agents
docs_dir: build/pages
site_dir: build/site
use_directory_urls: false # works from a folder, without a server
strict: true
validation:
  links: {anchors: warn, absolute_links: warn, not_found: warn, unrecognized_links: warn}
  nav: {omitted_files: warn, not_found: warn, absolute_links: warn}
theme:
  name: material
  font: false # nothing is fetched from elsewhere
  features: [navigation.sections, content.code.copy, toc.follow]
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
  - Start:
      - A chat that remembers: tutorial.md
      - Concepts: concepts.md
      - Python client: client.md
      - curl and TypeScript: http.md
      - MCP and frameworks: integrations.md
      - Claude Code and Codex: coding-agents.md
      - SDKs of SAP and DataRobot: sdks.md
      - A web application: web-application.md
      - Testing your program: testing.md
      - Coming from mem0 or chromadb: coming-from.md
      - Examples: examples.md
  - Guides:
      - Recall: recall.md
      - Learning: learning.md
      - Corrections: corrections.md
      - Importing: importing.md
      - Data folders: folders.md
      - Embedding models: models.md
      - The console: console.md
      - Retention and erasure: erasure.md
      - A privacy request: privacy-requests.md
      - Auditing: audit.md
  - Kafka:
      - Publishing: publishing.md
      - Consuming: consuming.md
      - Servers: servers.md
      - Capacity and growth: growing.md
  - Operating:
      - From a folder to a server: server.md
      - Deploying: deploying.md
      - Operations: operations.md
      - Backup: backup.md
      - Upgrading: upgrading.md
      - Repair: repair.md
      - Identity providers: identity.md
      - Security: security.md
  - Reference:
      - Python: python.md
      - Configuration: configuration.md
      - Command line: cli.md
      - Routes: routes.md
      - Metrics: metrics.md
      - Schemas: schemas.md
      - Glossary: glossary.md
      - Records of processing: processing.md
      - The format of proofs: audit-format.md
      - Speed: speed.md
      - Benchmarks: benchmarks.md
  - How it works:
      - Design: flow.md
      - Guarantees: guarantees.md
      - Decisions: adr/index.md
      - Contributing: contributing.md
      - Changes: changelog.md
not_in_nav: |
  adr/0*.md
