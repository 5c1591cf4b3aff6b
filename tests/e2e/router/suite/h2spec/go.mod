module h2spec-runner

go 1.19

// Release 2.6.0, whose tag Go cannot use.
require github.com/summerwind/h2spec v0.0.0-20200804131034-70ac22940108
