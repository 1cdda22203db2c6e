package mimic

// RouterVersion is the I2P API version that an Onelease router implements, as published by
// contemporary stock routers.
const RouterVersion = "0.9.68"
