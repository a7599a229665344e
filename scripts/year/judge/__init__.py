"""The checkers. They are pure: each takes observations, and yields a sentence for each violation."""
