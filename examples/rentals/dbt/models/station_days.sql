SELECT day, station, count(*) AS rentals, sum(minutes) AS minutes, sum(cents) AS cents
FROM {{ source('loaded', 'rentals') }}
GROUP BY day, station
