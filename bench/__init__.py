"""The benchmarks. README.md describes their methods, and docs/concepts/performance.md has the results."""
