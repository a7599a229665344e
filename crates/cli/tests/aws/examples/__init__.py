"""The guides that show the programs of docs/examples."""
