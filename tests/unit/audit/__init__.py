"""Tests of the audit log's records, files and search."""
