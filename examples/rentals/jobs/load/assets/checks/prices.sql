-- A check returns the rows that are wrong. If there are any, the load is rolled back.
SELECT id, day, cents FROM rentals WHERE day = '{{ .DSTART | Date }}' AND cents NOT BETWEEN 100 AND 5000
