"""Whom a job wants to be told: which wishes it has, what is wrong with them, where they are sent."""

from __future__ import annotations

import pytest

from agent.jobspec.bundle import Bundle
from agent.jobspec.checks.job_checks import check_job
from agent.jobspec.errors import Severity
from agent.jobspec.files.job import parse_job
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.render import notifications
from agent.jobspec.render.notifications import NotificationAddress, NotificationError, NotificationTarget
from agent.jobspec.template import budget as template_budget
from agent.jobspec.template_lookups import Masked

HEAD = "version: 2\nname: job\nowner: me\ntask: {name: shell, config: {SCRIPT: x}%s}\n"
CALM = ", alert: {sla_miss: [{duration_threshold: 5m, severity: HIGH, team: a}, {auto_threshold: true}]}"


def job(text: str = "", task: str = "") -> JobSpec:
    parsed = parse_job(HEAD % task + text, "job.yaml")
    assert parsed.job is not None, parsed.problems
    return parsed.job


def bundle(text: str) -> Bundle:
    return Bundle(job=job(text), project="p", namespace="n", plugins={}, variables={"REGION": "eu"})


def notify(*items: str) -> str:
    return f"behavior: {{notify: [{', '.join(items)}]}}\n"


def webhook(url: str, headers: str = "{}", on: str = "failure") -> str:
    return f"behavior: {{webhook: [{{on: {on}, endpoints: [{{url: '{url}', headers: {headers}}}]}}]}}\n"


def wishes(text: str = "", task: str = "") -> list[NotificationTarget]:
    return list(notifications.targets_of(job(text, task)))


def problems(text: str = "", task: str = "") -> list[tuple[str, str]]:
    return [(problem.key, problem.message) for problem in notifications.problems(job(text, task))]


# -- wishes ------------------------------------------------------------------------------------------------------------


def test_every_channel_and_every_endpoint_is_a_wish_found_again_by_its_place() -> None:
    text = (
        "behavior:\n  notify:\n"
        "    - {on: job_failure, channels: ['slack://#a', 'pagerduty://#b'], severity: LOW, team: t}\n"
        "  webhook:\n    - {on: job_success, endpoints: [{url: 'http://h/x'}, {url: '{{.secret.U}}'}]}\n"
    )
    found = wishes(text)
    assert [(one.on, one.place, one.shown) for one in found] == [
        ("failure", "behavior.notify[0].channels[0]", "slack://#a"),
        ("failure", "behavior.notify[0].channels[1]", "pagerduty://#b"),
        ("success", "behavior.webhook[0].endpoints[0]", found[2].shown),
        ("success", "behavior.webhook[0].endpoints[1]", found[3].shown),
    ]
    assert (found[0].scheme, found[0].name, found[0].severity, found[0].team) == ("slack", "a", "LOW", "t")
    assert all(notifications.find(job(text), one.place) == one for one in found)
    assert notifications.find(job(text), "behavior.notify[7].channels[0]") is None


def test_an_endpoint_shows_its_host_and_nothing_else_of_its_address() -> None:
    (plain,) = wishes(webhook("https://user:pass@h.example:8443/T0K3N?key=s"))
    (other,) = wishes(webhook("https://user:pass@h.example:8443/OTHER"))
    (made,) = wishes(webhook("https://h/{{.secret.PATH}}"))
    (broken,) = wishes(webhook("http://[x"))
    assert plain.shown.startswith("webhook h.example:8443 ")
    assert not any(hidden in plain.shown for hidden in ("user", "pass", "T0K3N", "key"))
    assert plain.shown != other.shown
    (long,) = wishes(notify(f"{{on: failure, channels: ['slack://#{'x' * 900}']}}"))
    assert len(long.shown) < 120
    assert len(made.shown.split()) == len(broken.shown.split()) == 2


def test_times_are_told_to_who_asks_for_them_and_alerts_to_all_of_their_team() -> None:
    text = (
        "behavior:\n  notify:\n"
        "    - {on: sla_miss, config: {duration: 2h}, channels: ['slack://#a'], team: a, severity: INFO}\n"
        "    - {on: sla_miss, channels: ['slack://#b'], team: b}\n"
        "    - {on: failure, config: {duration: 9h}, channels: []}\n"
        "  webhook: [{on: sla_miss, endpoints: [{url: 'http://h'}]}]\n"
        "hooks: [{name: container, config: {IMAGE: i}, alert: {sla_miss: [{duration_threshold: 1m, team: b}]}}]\n"
    )
    found = [
        (one.place.replace("behavior.", ""), one.instance, one.within_s, one.auto, one.severity, one.team)
        for one in wishes(text, CALM)
    ]
    a, b, web = "notify[0].channels[0]", "notify[1].channels[0]", "webhook[0].endpoints[0]"
    assert found == [
        (f"{a} for notify[0]", "", 7200.0, False, "INFO", "a"),
        (f"{a} for task.alert.sla_miss[0]", "shell", 300.0, False, "HIGH", "a"),
        (f"{a} for task.alert.sla_miss[1]", "shell", None, True, "INFO", "a"),
        (f"{b} for task.alert.sla_miss[1]", "shell", None, True, "", "b"),
        (f"{b} for hooks[0].alert.sla_miss[0]", "container", 60.0, False, "", "b"),
        (f"{web} for notify[0]", "", 7200.0, False, "", ""),
        (f"{web} for task.alert.sla_miss[0]", "shell", 300.0, False, "HIGH", "a"),
        (f"{web} for task.alert.sla_miss[1]", "shell", None, True, "", ""),
        (f"{web} for hooks[0].alert.sla_miss[0]", "container", 60.0, False, "", "b"),
    ]
    assert len({one[0] for one in found}) == len(found)


# -- problems ----------------------------------------------------------------------------------------------------------


def test_a_job_whose_wishes_can_be_fulfilled_has_no_problem() -> None:
    text = notify("{on: sla_miss, channels: ['slack://#a']}", "{on: failure, channels: ['pagerduty://#a']}")
    assert problems(text, CALM) == []
    assert problems() == []


def test_a_draft_whose_time_is_none_is_judged_all_the_same() -> None:
    text = HEAD % "" + notify("{on: sla_miss, config: {duration: soon}, channels: ['slack://#a']}")
    parsed = parse_job(text, "job.yaml")
    assert [one.key for one in parsed.problems] == ["behavior.notify[0].config.duration"]
    assert parsed.draft is not None
    assert list(notifications.problems(parsed.draft)) == []


@pytest.mark.parametrize(
    ("text", "task", "key", "part"),
    [
        (notify("{on: failur, channels: ['slack://#a']}"), "", "behavior.notify[0].on", "unknown event 'failur'"),
        (webhook("http://h", on="ended"), "", "behavior.webhook[0].on", "nothing is sent"),
        (notify("{on: failure, channels: ['fax://x']}"), "", "behavior.notify[0].channels[0]", "mail://ADDRESS"),
        (
            notify("{on: failure, channels: ['mail://a@b, c@d']}"),
            "",
            "behavior.notify[0].channels[0]",
            "one email address",
        ),
        (notify("{on: failure, channels: ['https://a']}"), "", "behavior.notify[0].channels[0]", "behavior.webhook"),
        (notify("{on: failure}"), "", "behavior.notify[0]", "`channels` is empty"),
        (notify("{on: sla_miss, channels: ['slack://#a']}"), "", "behavior.notify[0]", "has no deadline"),
        ("", ", alert: {sla_miss: [{auto_threshold: true}]}", "task.alert.sla_miss[0]", "on: sla_miss"),
    ],
)
def test_what_nobody_would_be_told_of_is_a_warning_p11(text: str, task: str, key: str, part: str) -> None:
    (problem,) = notifications.problems(job(text, task))
    assert (problem.key, problem.severity) == (key, Severity.WARNING)
    assert part in problem.message


def test_checking_a_job_places_them() -> None:
    parsed = parse_job(HEAD % "" + notify("{on: failur, channels: ['slack://#a']}"), "job.yaml")
    assert parsed.job is not None
    (found,) = check_job(parsed.job, {}, "job.yaml", positions=parsed.positions)
    assert str(found).startswith("job.yaml:5:26: behavior.notify[0].on: ")


def test_an_alert_for_a_team_that_nobody_belongs_to_is_a_warning() -> None:
    found = problems(notify("{on: sla_miss, channels: ['slack://#b'], team: b}"), CALM)
    assert [key for key, _message in found] == ["task.alert.sla_miss[0]"]


def test_more_wishes_than_a_run_may_have_are_an_error_p12() -> None:
    channels = ", ".join(f"'slack://#c{n}'" for n in range(notifications.TARGETS_MAX + 1))
    (problem,) = notifications.problems(job(notify(f"{{on: failure, channels: [{channels}]}}")))
    assert (problem.key, problem.severity) == ("behavior", Severity.ERROR)
    assert "100" in problem.message


def test_what_a_job_asks_for_is_not_counted_to_its_end_where_it_is_too_much_p12() -> None:
    """Each endpoint may be told of each alert: a text of 80 kB asks for four million messages."""
    alerts = f", alert: {{sla_miss: [{', '.join(['{duration_threshold: 5m}'] * 60)}]}}"
    for endpoints in (60, notifications.TARGETS_MAX + 1):
        text = notify(*[f"{{on: sla_miss, channels: ['slack://c{n}']}}" for n in range(endpoints)])
        assert len(wishes(text, alerts)) == notifications.TARGETS_MAX + 1
        assert problems(text, alerts) == [("behavior", notifications.TOO_MANY)]


def test_what_lacks_a_secret_is_told_once_at_its_place() -> None:
    text = notify("{on: sla_miss, channels: ['slack://#a', 'pagerduty://#b'], config: {duration: 1h}}")
    made = Bundle(job=job(text, CALM), project="p", namespace="n", plugins={})
    found = notifications.unresolved(made, Masked(frozenset({"NOTIFY_PAGERDUTY_B"})), "a/job.yaml")
    assert [(one.file, one.key, one.severity) for one in found] == [
        ("a/job.yaml", "behavior.notify[0].channels[0]", Severity.WARNING)
    ]


# -- targets -----------------------------------------------------------------------------------------------------------


def resolved(text: str, **secrets: str) -> NotificationAddress:
    made = bundle(text)
    (wish,) = notifications.targets_of(made.job)
    return notifications.resolve(made, wish, secrets)


def test_a_channels_own_secret_comes_before_that_of_all() -> None:
    text = notify("{on: failure, channels: ['slack://#data-team']}")
    assert resolved(text, NOTIFY_SLACK=" http://all ") == NotificationAddress("http://all", {})
    assert resolved(text, NOTIFY_SLACK="http://all", NOTIFY_SLACK_DATA_TEAM="http://own") == NotificationAddress(
        "http://own", {}
    )
    text = notify("{on: failure, channels: ['pagerduty://#svc']}")
    assert resolved(text, NOTIFY_PAGERDUTY="key") == NotificationAddress("", {}, "key")
    text = notify("{on: failure, channels: ['mail://data@example.com']}")
    assert resolved(text, NOTIFY_MAIL="all", NOTIFY_MAIL_DATA_EXAMPLE_COM="own") == NotificationAddress("own", {})


@pytest.mark.parametrize("token", ["xoxb-1-a", "xoxp-1-a", "xoxe.xoxb-1-a"])
def test_a_secret_of_slack_can_be_a_token(token: str) -> None:
    text = notify("{on: failure, channels: ['slack://#a']}")
    assert resolved(text, NOTIFY_SLACK=f"{token}\n") == NotificationAddress("", {}, token)
    assert resolved(text, NOTIFY_SLACK=token, NOTIFY_SLACK_A="http://own") == NotificationAddress("http://own", {})


@pytest.mark.parametrize("value", ["hidden", "xapp-1-hidden", "Bearer xoxb-hidden", "xoxb-hidden\nX: y", "hidden/T/B"])
def test_a_secret_of_slack_that_is_neither_token_nor_url_is_named_and_not_quoted_p8(value: str) -> None:
    with pytest.raises(NotificationError, match="NOTIFY_SLACK") as found:
        resolved(notify("{on: failure, channels: ['slack://#a']}"), NOTIFY_SLACK=value)
    assert "hidden" not in str(found.value)


def test_the_key_of_a_service_has_the_name_that_optimus_reads_too() -> None:
    text = notify("{on: failure, channels: ['pagerduty://#data-team']}")
    secrets = {"NOTIFY_PAGERDUTY": "all", "NOTIFY_DATA_TEAM": "optimus"}
    assert resolved(text, **secrets).key == "optimus"
    assert resolved(text, **secrets, NOTIFY_PAGERDUTY_DATA_TEAM="own").key == "own"


@pytest.mark.parametrize(("service", "value"), [("slack", "xoxb-1"), ("slack", "https://h"), ("mail", "smtp://u:p@h")])
def test_pagerduty_never_gets_the_secret_of_another_channel_p8(service: str, value: str) -> None:
    text = notify(f"{{on: failure, channels: ['pagerduty://#{service}']}}")
    assert resolved(text, NOTIFY_PAGERDUTY="all", **{f"NOTIFY_{service.upper()}": value}).key == "all"


def test_the_check_of_values_gets_the_channels_that_have_a_secret() -> None:
    def refuse(target: NotificationTarget) -> None:
        raise NotificationError(target.channel)

    made = bundle(
        "behavior: {notify: [{on: failure, channels: ['slack://#a']}], "
        "webhook: [{on: failure, endpoints: [{url: 'http://h'}]}]}\n"
    )
    (found,) = notifications.unresolved(made, Masked(frozenset({"NOTIFY_SLACK"})), "job.yaml", refuse)
    assert (found.key, found.message, found.severity) == (
        "behavior.notify[0].channels[0]",
        "slack://#a",
        Severity.WARNING,
    )


def test_addresses_and_headers_are_rendered_as_configs_are() -> None:
    text = webhook("http://{{.proj.REGION}}.example/{{.secret.P}}", "{A: '{{.GLOBAL__REGION}}', B: plain}")
    assert resolved(text, P="x") == NotificationAddress("http://eu.example/x", {"A": "eu", "B": "plain"}, "")
    assert resolved(text, P="x", WEBHOOK_SECRET="k").key == "k"


def test_the_templates_of_all_webhooks_share_one_budget_p12(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(template_budget, "STEPS_MAX", 100)
    headers = ", ".join(f"H{n}: '{{{{.proj.REGION}}}}'" for n in range(50))
    made = bundle(webhook("http://h", f"{{{headers}}}"))
    (wish,) = notifications.targets_of(made.job)
    with pytest.raises(
        NotificationError, match=r"H[0-9]+ cannot be rendered: the webhooks' templates take too many steps"
    ):
        notifications.resolve(made, wish, {})
    many = ", ".join(["{url: 'http://{{.proj.REGION}}'}"] * 50)
    made = bundle(f"behavior: {{webhook: [{{on: failure, endpoints: [{many}]}}]}}\n")
    (found,) = notifications.unresolved(made, {}, "a/job.yaml")
    assert (found.severity, "too many steps" in found.message) == (Severity.ERROR, True)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (webhook("http://{{.secret.NONE}}"), "the url cannot be rendered: there is no NONE"),
        (webhook("http://{{.secret"), "the url cannot be rendered"),
        (webhook("http://h", "{X: '{{.secret.P.x}}'}"), "the header X cannot be rendered"),
        (webhook("http://h", "{Host: x}"), "the header Host cannot be set by a job"),
        (webhook("http://h", "{'A B': x}"), "the header A B cannot be set by a job"),
        (webhook("http://h", "{X: '{{.secret.LINES}}'}"), "the value of the header X has a line break"),
        (notify("{on: failure, channels: ['slack://#a']}"), "there is no secret NOTIFY_SLACK (nor NOTIFY_SLACK_A)"),
    ],
)
def test_what_cannot_be_resolved_says_why_and_quotes_no_secret_p8(text: str, message: str) -> None:
    with pytest.raises(NotificationError) as found:
        resolved(text, P="hidden", LINES="hidden\nX: y")
    assert message in str(found.value)
    assert "hidden" not in str(found.value)


# -- deadlines from the tick -------------------------------------------------------------------------------------------

DAILY = "schedule: {start_date: 2026-01-01, interval: '@daily'}\n"
DEADLINES = notify("{on: sla_miss, config: {after_tick: 3h, by: 07:00, duration: 1h}, channels: ['slack://#a']}")


def test_deadlines_that_count_from_the_tick_are_wishes_of_their_own() -> None:
    found = [(one.deadline, one.within_s, one.place) for one in wishes(DAILY + DEADLINES)]
    place = "behavior.notify[0].channels[0] for behavior.notify[0]"
    assert found == [
        ("", 3600, place),
        ("3h", None, f"{place}.config.after_tick"),
        ("07:00", None, f"{place}.config.by"),
    ]
    assert notifications.deadlines_of(job(DAILY + DEADLINES)) == ("3h", "07:00")
    assert problems(DAILY + DEADLINES) == []


def test_a_deadline_from_the_tick_needs_a_schedule() -> None:
    assert [key for key, _message in problems(DEADLINES)] == [
        "behavior.notify[0].config.after_tick",
        "behavior.notify[0].config.by",
    ]


def test_a_deadline_of_another_event_has_no_effect() -> None:
    text = notify("{on: failure, config: {by: 17:00}, channels: ['slack://#a']}")
    assert notifications.deadlines_of(job(DAILY + text)) == ()


@pytest.mark.parametrize("config", ["after_tick: 3", "after_tick: soon", "by: 7am", "by: 24:00", "by: 3h"])
def test_a_deadline_that_is_none_is_an_error(config: str) -> None:
    text = notify(f"{{on: sla_miss, config: {{{config}}}, channels: ['slack://#a']}}")
    (found,) = parse_job(HEAD % "" + DAILY + text, "job.yaml").problems
    assert found.key == f"behavior.notify[0].config.{config.partition(':')[0]}"


@pytest.mark.parametrize(
    ("text", "is_missing"),
    [
        (notify("{on: failure, channels: ['slack://#a']}"), True),
        (webhook("http://{{.secret.NONE}}"), True),
        (webhook("http://{{.proj.NONE}}"), False),
    ],
)
def test_a_missing_secret_is_told_from_errors_that_last(text: str, *, is_missing: bool) -> None:
    with pytest.raises(NotificationError) as found:
        resolved(text)
    assert isinstance(found.value, notifications.MissingSecret) == is_missing
