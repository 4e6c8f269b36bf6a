package main

// A slow disk for any program. A seccomp filter reports each fsync and fdatasync to this process, which lets the call
// continue after a delay. Unlike LD_PRELOAD this affects Go too, and unlike ptrace it stops no other system call.

import (
	"net"
	"os"
	"os/exec"
	"runtime"
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// The kernel's struct seccomp_notif and struct seccomp_notif_resp.
type notification struct {
	id uint64
	_  [72]byte
}

type verdict struct {
	id    uint64
	_     int64
	_     int32
	flags uint32
}

// disk holds the fsyncs of one member.
type disk struct {
	delay       time.Duration
	pausedUntil atomic.Pointer[time.Time]
}

var disks = map[string]*disk{} // by the path of the socket

// execOnDisk installs the filter, sends its descriptor to serveDisk, and replaces this process with the command.
func execOnDisk(socket string, command []string) {
	path, err := exec.LookPath(command[0])
	failOn(err, "find the command")
	connection, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: socket})
	failOn(err, "connect to the disk")
	const jumpIfEqual, result = unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, unix.BPF_RET | unix.BPF_K
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}, // the number of the system call
		{Code: jumpIfEqual, K: unix.SYS_FSYNC, Jt: 2},
		{Code: jumpIfEqual, K: unix.SYS_FDATASYNC, Jt: 1},
		{Code: result, K: unix.SECCOMP_RET_ALLOW},
		{Code: result, K: unix.SECCOMP_RET_USER_NOTIF},
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	runtime.LockOSThread() // the filter belongs to the thread that calls exec
	failOn(unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0), "set no_new_privs")
	// Without SPEC_ALLOW, some kernels slow the process down with mitigations of speculative execution.
	const flags = unix.SECCOMP_FILTER_FLAG_NEW_LISTENER | unix.SECCOMP_FILTER_FLAG_SPEC_ALLOW
	listener, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, flags, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		failOn(errno, "install a seccomp filter with user notification")
	}
	_, _, err = connection.WriteMsgUnix([]byte{0}, unix.UnixRights(int(listener)), nil)
	failOn(err, "send the filter's descriptor")
	failOn(unix.Exec(path, command, os.Environ()), "execute the command")
}

// serveDisk delays the fsyncs of the commands that execOnDisk starts with the request's socket.
func serveDisk(r request) {
	socket, err := net.ListenUnix("unix", &net.UnixAddr{Name: r.Path})
	failOn(err, "listen on the disk's socket")
	d := &disk{delay: r.delay()}
	d.pausedUntil.Store(&time.Time{})
	disks[r.Path] = d
	go func() {
		for {
			connection, err := socket.AcceptUnix()
			failOn(err, "accept a connection to the disk")
			control := make([]byte, unix.CmsgSpace(4))
			_, length, _, _, _ := connection.ReadMsgUnix(make([]byte, 1), control)
			connection.Close()
			// There is no message if execOnDisk has failed, which reports the reason.
			if messages, _ := unix.ParseSocketControlMessage(control[:length]); len(messages) == 1 {
				descriptors, err := unix.ParseUnixRights(&messages[0])
				failOn(err, "receive the filter's descriptor")
				go d.delayCalls(descriptors[0])
			}
		}
	}()
	reply(figures{})
}

// pauseDisk holds all fsyncs of a disk for the request's delay, from now on.
func pauseDisk(r request) {
	end := time.Now().Add(r.delay())
	disks[r.Path].pausedUntil.Store(&end)
	reply(figures{})
}

// delayCalls returns when the command has exited. Concurrent calls wait concurrently.
func (d *disk) delayCalls(listener int) {
	for {
		state := []unix.PollFd{{Fd: int32(listener), Events: unix.POLLIN}}
		if _, err := unix.Poll(state, -1); err != nil {
			continue // a signal
		}
		if state[0].Revents&unix.POLLHUP != 0 {
			return
		}
		var call notification
		if !ioctl(listener, unix.SECCOMP_IOCTL_NOTIF_RECV, unsafe.Pointer(&call)) {
			continue
		}
		time.AfterFunc(d.delay+max(0, time.Until(*d.pausedUntil.Load())), func() {
			proceed := verdict{id: call.id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
			ioctl(listener, unix.SECCOMP_IOCTL_NOTIF_SEND, unsafe.Pointer(&proceed))
		})
	}
}

// ioctl returns false if the held call no longer exists, because its thread was interrupted or killed.
func ioctl(listener int, operation uintptr, argument unsafe.Pointer) bool {
	for {
		switch _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(listener), operation, uintptr(argument)); errno {
		case 0, unix.ENOENT:
			return errno == 0
		case unix.EINTR:
		default:
			failOn(errno, "handle a seccomp notification")
		}
	}
}
