version: 1
at: 2026-03-02T02:00:00Z
with:
  partitions: [acme, globex]
tests:
  - name: each customer is invoiced for their own orders
    job: total
    scope: upstream
    given: {all: real}
    expect:
      invoice.acme/python: {outputs: {return_value: 770}}
      invoice.globex/python: {outputs: {return_value: 900}}
      /python: {outputs: {return_value: 1670}}
      order: [load, invoice, total]

  - name: a failed load stops only that customer's invoice and the total
    job: load
    scope: downstream
    given:
      load.globex/python: {exit_code: 1}
    expect:
      invoice: success
      invoice.globex: upstream_failed
      total: upstream_failed

  - name: a day without orders costs nothing
    job: invoice
    given:
      /python: real
      /input:load: {outputs: {return_value: []}}
    expect:
      /python: {outputs: {return_value: 0}}

  - name: a refund reduces the total
    job: total
    given:
      /python: real
      /input:invoice: {outputs: {return_value: 500}}
      /input:invoice.globex: {outputs: {return_value: -200}}
    expect:
      /python: {outputs: {return_value: 300}}
