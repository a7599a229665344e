"""An example reader of Conclave's files. Section names in comments refer to docs/formats.md."""
