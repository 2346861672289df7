name: arrivals
trigger: {files: {pattern: /drop/arrivals/*.csv, every: 5s}}
task: {name: sql, config: {URL: "sqlite:////data/shop.db"}}
