owner: billing@example.com
files: [data]
