"""The reader of the access file."""

from __future__ import annotations

import pytest

from agent.project import access_file
from agent.project.access_file import dump_access, parse_access
from agent.runtable.rows.access_rows import Access, Binding, Issuer, KubernetesPolicy, Policy
from agent.runtable.rows.grant_rows import parse_grant

FILE = """\
x-small: &small {executors: [docker], slots: 2}
issuers:
  staff:
    url: https://id.example.com
    client_id: prime
    client_secret: hush-hush
    redirects: [https://prime.example.com/ui/login]
  ci: {url: "http://127.0.0.1:9/ci", audience: prod, scopes: [openid], name_claim: ref}
bindings:
  - {issuer: ci, claims: {id: 042, protected: true, ref: "null"}, grants: [user@shop/pay, viewer@*]}
namespaces:
  shop/pay:
    executors: [kubernetes, process]
    run_as: 61001
    agents: {zone: pci, disk: 1}
    kubernetes: {namespace: pay, service_accounts: [pay-etl], pod_templates: [gpu]}
    slots: 0
    unfinished_runs: 5000
    max_priority: 10
    writes: ["bigquery://shop:pay.*"]
  shop/off: {executors: [], writes: []}
  "*": *small
"""
PODS = KubernetesPolicy("pay", ("pay-etl",), ("gpu",))
LABELS = ("disk", "1"), ("zone", "pci")
GRANTS = parse_grant("user@shop/pay"), parse_grant("viewer@*")
ROWS = Access(
    {
        "staff": Issuer("https://id.example.com", "prime", True, ("https://prime.example.com/ui/login",)),
        "ci": Issuer("http://127.0.0.1:9/ci", audience="prod", scopes=("openid",), name_claim="ref"),
    },
    (Binding("ci", {"id": "042", "protected": "true", "ref": "null"}, GRANTS),),
    {
        "shop/pay": Policy(("kubernetes", "process"), "61001", LABELS, PODS, 0, 5000, 10, ("bigquery://shop:pay.*",)),
        "shop/off": Policy(writes=()),
        "*": Policy(("docker",), slots=2),
    },
)


def test_every_key_is_read_and_written_back_without_the_client_secret() -> None:
    file = parse_access(FILE, "access.yaml")
    assert (file.problems, file.access, file.client_secrets) == ((), ROWS, {"staff": "hush-hush"})
    text = dump_access(file.access)
    again = parse_access(text, "export")
    assert (again.problems, again.access, again.client_secrets) == ((), ROWS, {})
    assert "hush" not in text + repr(file)


@pytest.mark.parametrize(
    ("old", "new", "line", "key"),
    [
        ("issuers:", "issuer: {}\nissuers:", 2, "issuer"),
        ("  staff:", "  Staff:", 4, "issuers.Staff"),
        ("https://id.example.com", "http://id.example.com", 4, "issuers.staff.url"),
        ("https://id.example.com", "https://id.example.com?a=b", 4, "issuers.staff.url"),
        ("https://id.example.com", "https://me:hush@id.example.com", 4, "issuers.staff.url"),
        ("https://id.example.com", "https://id.example.com:port", 4, "issuers.staff.url"),
        ("client_id: prime", "audience: prime", 4, "issuers.staff.client_id"),
        ("audience: prod, ", "", 8, "issuers.ci.client_id"),
        ("audience: prod, ", "audience: prod, client_id: x, ", 8, "issuers.ci.audience"),
        ('"http://127.0.0.1:9/ci", audience: prod', '"https://id.example.com", audience: prime', 3, "issuers"),
        ("bindings:", '  twin: {url: "http://127.0.0.1:9/ci", audience: prod}\nbindings:', 3, "issuers"),
        ("id: 042, protected", "ref_protected", 10, "bindings[0].claims"),
        ("hush-hush", "hush" * 20_000, 6, "issuers.staff.client_secret"),
        ("/ui/login", "/ui", 7, "issuers.staff.redirects[0]"),
        ("https://prime.example", "http://prime.example", 7, "issuers.staff.redirects[0]"),
        ("[openid]", "[email]", 8, "issuers.ci.scopes"),
        ("name_claim: ref", "ca: /etc/ca.pem", 8, "issuers.ci.ca"),
        ("issuer: ci", "issuer: cl", 10, "bindings[0].issuer"),
        ('{id: 042, protected: true, ref: "null"}', "{}", 10, "bindings[0].claims"),
        ('"null"', "null", 10, "bindings[0].claims.ref"),
        ('"null"', '""', 10, "bindings[0].claims"),
        ("user@shop/pay", "admin@shop", 10, "bindings[0].grants[0]"),
        ("[user@shop/pay, viewer@*]", "[]", 10, "bindings[0].grants"),
        ("shop/off", "shop", 21, "namespaces.shop"),
        ("shop/off", "shop/*", 21, "namespaces.shop/*"),
        ("shop/off", "shop.t-0123abcd/off", 21, "namespaces.shop.t-0123abcd/off"),
        ("executors: [], ", "", 21, "namespaces.shop/off.executors"),
        ("executors: [], ", "executors: [process], ", 21, "namespaces.shop/off.run_as"),
        ("executors: [], ", "executors: [], run_as: 61001, ", 21, "namespaces.shop/off.run_as"),
        ("*small", "{executors: [process], run_as: all}", 22, "namespaces.*.executors"),
        ("61001", "root", 14, "namespaces.shop/pay.run_as"),
        ("61001", "0", 14, "namespaces.shop/pay.run_as"),
        ("zone: pci", "zone: ", 15, "namespaces.shop/pay.agents"),
        ("[kubernetes, process]", "[process]", 16, "namespaces.shop/pay.kubernetes"),
        ("[pay-etl]", "[Pay]", 16, "namespaces.shop/pay.kubernetes.service_accounts[0]"),
        ("slots: 0", "slots: -1", 17, "namespaces.shop/pay.slots"),
        ("5000", "0", 18, "namespaces.shop/pay.unfinished_runs"),
        ("max_priority: 10", "shared_with: [shop]", 19, "namespaces.shop/pay.shared_with"),
        ('["bigquery://shop:pay.*"]', "", 20, "namespaces.shop/pay.writes"),
        ('["bigquery://shop:pay.*"]', str(list(range(101))), 20, "namespaces.shop/pay.writes"),
    ],
    ids=lambda value: str(value)[:30],
)
def test_a_mistake_is_reported_once_at_its_place_and_shows_no_secret(old: str, new: str, line: int, key: str) -> None:
    (problem,) = parse_access(FILE.replace(old, new, 1), "access.yaml").problems
    assert (problem.file, problem.line, problem.key, problem.severity) == ("access.yaml", line, key, "error")
    assert "hush" not in problem.message


@pytest.mark.parametrize("text", ["", "# all gone\n", "{}", "issuers:\n", "namespaces:\n", "namespaces: {}", "[a"])
def test_a_file_that_would_lift_or_bar_everything_by_accident_is_refused(text: str) -> None:
    assert [problem.severity for problem in parse_access(text, "access.yaml").problems] == ["error"]


@pytest.mark.parametrize("limit", ["ISSUERS_MAX", "BINDINGS_MAX", "NAMESPACES_MAX", "PATTERNS_MAX"])
def test_the_entries_are_limited_p12(limit: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(access_file, limit, 0)
    (problem,) = parse_access(FILE, "access.yaml").problems
    assert "at most 0" in problem.message


def test_aliases_cannot_make_the_rows_large_p12() -> None:
    entries = "".join(f"  p/n{number}: *one\n" for number in range(30))
    text = f"x-one: &one {{executors: [], agents: {{a: {'x' * 40_000}}}}}\nnamespaces:\n{entries}"
    (problem,) = parse_access(text, "access.yaml").problems
    assert str(access_file.BYTES_MAX) in problem.message
