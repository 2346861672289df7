import prime


@prime.job(cron="0 3 * * *", start="2026-01-01", retries=1, env={"SHOP": "berlin"})
def rates():
    return {"EUR": 1}


def changes(token: prime.Secret):
    yield prime.Event("first", len(token))


@prime.job(trigger={"watch": changes})
def ship(event):
    return event
