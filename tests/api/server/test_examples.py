"""The examples in the OpenAPI document fit their schemas, and a real agent accepts them."""

import json
import urllib.parse
import urllib.request

import jsonschema
import pytest

from agent.api.all_routes import ROUTES
from agent.api.server.openapi import document, read_examples
from tests.cli.project import agent

__all__ = ["agent"]


def operations_with_examples(made):
    found = {
        one["operationId"]: (method, path, one) for path, all_ in made["paths"].items() for method, one in all_.items()
    }
    return [found[name] for name in read_examples()]


def success_of(operation):
    status, response = next(iter(operation["responses"].items()))
    return int(status), next(iter(response["content"].values()))


def test_ten_operations_have_examples_that_fit_their_schemas():
    made = json.loads(json.dumps(document(ROUTES, "1")))
    operations = operations_with_examples(made)
    assert len(operations) == 10
    for _method, _path, operation in operations:
        parts = [one for one in operation["parameters"] if one.get("required") or "example" in one]
        parts += [*operation.get("requestBody", {}).get("content", {}).values(), success_of(operation)[1]]
        for part in parts:
            schema = {**part["schema"], "components": made["components"]}
            jsonschema.Draft202012Validator(schema).validate(part["example"])


def send(url, method, path, operation, run_id):
    places = {"path": {}, "query": {}, "header": {"Content-Type": "application/json"}}
    for parameter in operation["parameters"]:
        if "example" in parameter:
            places[parameter["in"]][parameter["name"]] = parameter["example"]
    target = path.format_map({**places["path"], "run": run_id}) + "?" + urllib.parse.urlencode(places["query"])
    body = operation.get("requestBody")
    data = body and json.dumps(body["content"]["application/json"]["example"]).encode()
    request = urllib.request.Request(url + target, data, places["header"], method=method.upper())
    with urllib.request.urlopen(request) as response:
        is_json = response.headers.get_content_type() == "application/json"
        return response.status, json.load(response) if is_json else response.read().decode()


def assert_has_shape(actual, example):
    if isinstance(example, dict):
        assert example.keys() <= actual.keys()
        for key, value in example.items():
            assert_has_shape(actual[key], value)
    elif isinstance(example, list) and example:
        assert_has_shape(actual[0], example[0])


@pytest.mark.system
@pytest.mark.e2e
def test_an_agent_answers_the_examples_as_they_say(agent):
    run_id = ""
    for method, path, operation in operations_with_examples(document(ROUTES, "1")):
        name = operation["operationId"]
        if name == "cancelRun":  # it needs a run that is still active
            slow = {"config": {"SCRIPT": "sleep 600"}}
            run_id = agent.client().post(("projects", "shop", "jobs", "orders", "runs"), slow)["run"]["id"]
        status, answer = send(agent.url, method, path, operation, run_id)
        expected_status, content = success_of(operation)
        assert status == expected_status, name
        assert_has_shape(answer, content["example"])
        if name == "submitRun":
            run_id = answer["run"]["id"]
        if name in ("instanceLogs", "runOutputs"):
            assert answer == content["example"]
    assert agent.wait_final(run_id)["state"] == "cancelled"
