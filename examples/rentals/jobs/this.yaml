owner: data@example.com
behavior:
  retry:
    count: 0
metadata:
  scheduler:
    pool: warehouse
