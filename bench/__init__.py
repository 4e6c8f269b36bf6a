"""The benchmarks. README.md describes their methods, and bench/results.md has the results."""
