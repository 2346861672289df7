CREATE TABLE IF NOT EXISTS rentals (id int, day date, station text, minutes int, cents int);

-- The day may have been loaded before.
DELETE FROM rentals WHERE day = '{{ .DSTART | Date }}';
INSERT INTO rentals SELECT * FROM extracted WHERE day = '{{ .DSTART | Date }}';
