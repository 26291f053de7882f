module driver

go 1.23

require synod.invalid/synod v0.13.0

replace synod.invalid/synod => ../../../go
