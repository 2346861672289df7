"""A system that finds an asset by its URI and updates it with Airflow's official client, of version 2 or 3.

Arguments: the URL, the password, the URI, and a number for `extra`. It prints what it has seen as JSON.
"""

import json
import sys
from importlib.metadata import version as version_of

from airflow_client import client

url, password, uri, number = sys.argv[1:]
extra = {"n": int(number)}
if version_of("apache-airflow-client").startswith("2."):
    from airflow_client.client import apis, models

    api = apis.DatasetApi(client.ApiClient(client.Configuration(f"{url}/api/v1", username="crm", password=password)))
    (found,) = api.get_datasets(uri_pattern=uri).datasets
    consumers = api.get_dataset(uri).consuming_dags
    event = api.create_dataset_event(models.CreateDatasetEvent(dataset_uri=uri, extra=extra))
    assert event.dataset_id == found.id
else:
    api = client.AssetApi(client.ApiClient(client.Configuration(host=url, access_token=password)))
    (found,) = api.get_assets(uri_pattern=uri).assets
    consumers = api.get_asset(found.id).scheduled_dags
    event = api.create_asset_event(client.CreateAssetEventsBody(asset_id=found.id, extra=extra))
    assert event.asset_id == found.id
json.dump({"consumers": [one.dag_id for one in consumers], "extra": event.extra}, sys.stdout)
