package main

import (
	"fmt"
	"runtime"
	"sync"
	"unsafe"

	"golang.org/x/sys/unix"
)

// newSyncGate simulates a hanging disk. It makes each fsync and fdatasync of a node wait for this process, with
// seccomp_unotify(2): while the gate is closed, the calls block. The node must not have started yet. Calls of setClosed
// must alternate, and begin with true.
func newSyncGate(n *node) (setClosed func(bool) error, err error) {
	n.thread = newThread()
	var listener uintptr
	err = n.thread.do(func() (err error) {
		listener, err = interceptSyncs()
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("it needs the seccomp notifications of Linux 5.5: %w", err)
	}
	runtime.GOMAXPROCS(runtime.GOMAXPROCS(0) + 1) // passSyncs keeps a processor during short waits
	var gate sync.Mutex
	go passSyncs(listener, &gate)
	return func(closed bool) error {
		if closed {
			gate.Lock()
		} else {
			gate.Unlock()
		}
		return nil
	}, nil
}

// interceptSyncs installs the filter on the calling thread.
func interceptSyncs() (listener uintptr, err error) {
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}, // the number of the system call
		{Code: unix.BPF_JMP | unix.BPF_JEQ, K: unix.SYS_FDATASYNC, Jt: 1},
		{Code: unix.BPF_JMP | unix.BPF_JEQ, K: unix.SYS_FSYNC, Jf: 1},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_USER_NOTIF},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ALLOW},
	}
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return 0, err
	}
	listener, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER,
		unix.SECCOMP_FILTER_FLAG_NEW_LISTENER,
		uintptr(unsafe.Pointer(&unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]})))
	if errno != 0 {
		return 0, errno
	}
	return listener, nil
}

// passSyncs lets each intercepted call continue as soon as the gate is unlocked.
func passSyncs(listener uintptr, gate *sync.Mutex) {
	ioctl := func(request uintptr, arg unsafe.Pointer) (ok bool) {
		for {
			_, _, errno := unix.Syscall(unix.SYS_IOCTL, listener, request, uintptr(arg))
			switch errno {
			case 0, unix.ENOENT: // ENOENT: a signal has interrupted the call, and the node makes it again
				return errno == 0
			case unix.EINTR:
			default:
				panic(fmt.Sprintf("seccomp ioctl %#x: %v", request, errno))
			}
		}
	}
	for {
		var call struct { // struct seccomp_notif
			id uint64
			_  [72]byte
		}
		if !ioctl(unix.SECCOMP_IOCTL_NOTIF_RECV, unsafe.Pointer(&call)) {
			continue
		}
		answer := struct { // struct seccomp_notif_resp
			id    uint64
			_     [12]byte
			flags uint32
		}{id: call.id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
		gate.Lock()
		ioctl(unix.SECCOMP_IOCTL_NOTIF_SEND, unsafe.Pointer(&answer))
		gate.Unlock()
	}
}
