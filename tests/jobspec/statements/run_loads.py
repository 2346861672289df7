"""Runs loads on a database, each in an empty schema. Its Python needs only the driver.

The arguments are the driver and its address. Standard input has a JSON list of loads, each with its `scripts` and the
`query` for its result. Standard output gets each load's sorted rows, or its error as a string.
"""

import json
import sys
from importlib import import_module


def result_of(load, driver, connection):
    connection.execute("CREATE SCHEMA idioms; SET search_path = 'idioms'")
    try:
        for script in load["scripts"]:
            connection.execute(script)
        return sorted([str(value) for value in row] for row in connection.execute(load["query"]).fetchall())
    except driver.Error as error:
        return str(error)
    finally:
        connection.execute("DROP SCHEMA idioms CASCADE")


def main(name, address):
    driver = import_module(name)
    with driver.connect(address, **({"autocommit": True} if name == "psycopg" else {})) as connection:
        json.dump([result_of(load, driver, connection) for load in json.load(sys.stdin)], sys.stdout)


if __name__ == "__main__":
    main(*sys.argv[1:])
