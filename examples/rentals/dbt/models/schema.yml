sources:
  - name: loaded
    schema: "{{ target.schema }}"
    tables:
      - name: rentals
        columns:
          - name: id
            data_tests: [unique]
