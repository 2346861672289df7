rentals:
  target: main
  outputs:
    main:
      type: duckdb
      path: "{{ env_var('URL') | replace('duckdb:///', '') }}"
