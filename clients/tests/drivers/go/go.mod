module driver

go 1.23

require synod.invalid/synod v0.14.0

replace synod.invalid/synod => ../../../go
