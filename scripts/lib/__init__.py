"""Code that several scripts share. They import it with PYTHONPATH=scripts."""
