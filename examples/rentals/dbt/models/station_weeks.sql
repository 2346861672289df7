SELECT date_trunc('week', day)::date AS week, station, sum(rentals) AS rentals, sum(minutes) AS minutes, sum(cents) AS cents
FROM {{ ref('station_days') }}
GROUP BY 1, 2
