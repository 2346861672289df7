"""Tests of editions: each rule, with and without one."""
