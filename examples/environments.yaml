# Where `prime dev` and `prime test` run jobs. The plugins' scripts need only a shell, so neither uses their images.
dev:
  executor: process
test:
  executor: process
