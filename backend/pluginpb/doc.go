// Package pluginpb is generated from plugin.proto: the protocol between Onelease and a plugin.
//
// This package is unsupported: any release may change, move or delete it.
package pluginpb
